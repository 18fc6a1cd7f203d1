//! The neighbors that the workload `broadcast` suggests to each node.

use serde_json::{Map, Value, json};

use crate::options::Topology;

/// The body of the request `topology`.
pub(crate) fn request(topology: Topology, nodes: usize) -> Value {
    let neighbors = |node: usize| {
        let linked = (0..nodes)
            .filter(|other| *other != node && are_neighbors(topology, nodes, node, *other));
        (format!("n{node}"), linked.map(|other| format!("n{other}")).collect())
    };
    json!({"type": "topology", "topology": (0..nodes).map(neighbors).collect::<Map<_, _>>()})
}

/// Whether two different nodes are linked.
pub(crate) fn are_neighbors(topology: Topology, nodes: usize, one: usize, other: usize) -> bool {
    let low = one.min(other);
    let high = one.max(other);
    let is_parent = |children| (high - 1) / children == low;
    match topology {
        Topology::Grid => {
            let width = (nodes - 1).isqrt() + 1;
            high == low + width || (high == low + 1 && !high.is_multiple_of(width))
        }
        Topology::Line => high == low + 1,
        Topology::Tree2 => is_parent(2),
        Topology::Tree3 => is_parent(3),
        Topology::Tree4 => is_parent(4),
        Topology::Total => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shape_gives_a_node_its_neighbors() {
        let of_n1 = |topology, nodes| request(topology, nodes)["topology"]["n1"].clone();
        assert_eq!(of_n1(Topology::Grid, 5), json!(["n0", "n2", "n4"]));
        assert_eq!(of_n1(Topology::Grid, 4), json!(["n0", "n3"]));
        assert_eq!(of_n1(Topology::Line, 5), json!(["n0", "n2"]));
        assert_eq!(of_n1(Topology::Tree3, 6), json!(["n0", "n4", "n5"]));
        assert_eq!(of_n1(Topology::Total, 3), json!(["n0", "n2"]));
        assert_eq!(request(Topology::Grid, 1)["topology"], json!({"n0": []}));
    }
}
