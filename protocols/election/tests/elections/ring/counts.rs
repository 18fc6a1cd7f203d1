//! Counts token passes on lossless, ordered links.

use synod_election::ring::Variant;
use synod_trials::elections::ring::{falling, orders, passes, passes_of_all, rising, some_orders};

#[test]
fn with_chang_roberts_the_cost_depends_on_the_ring_order() {
    for n in [2, 3, 5, 10, 50] {
        let all = rising(n);
        let best = passes(Variant::ChangRoberts, &rising(n), &all);
        assert_eq!(best, [2 * n - 1, n], "best of {n}; the announcement goes round once");
        let worst = passes(Variant::ChangRoberts, &falling(n), &all);
        assert_eq!(worst, [n * (n + 1) / 2, n], "worst of {n}");
    }
}

#[test]
fn one_unlucky_starter_takes_two_laps_but_one_pass() {
    for n in [3, 5, 10] {
        // With the announcement: 3n-1.
        assert_eq!(passes(Variant::ChangRoberts, &rising(n), &[1]), [2 * n - 1, n], "{n} nodes");
        assert_eq!(passes(Variant::ChangRoberts, &rising(n), &[n]), [n, n], "{n} nodes");
    }
}

#[test]
fn the_mean_over_all_orders_is_n_times_the_harmonic_number() {
    for n in 2..=6 {
        let orders = orders(n, n);
        let count = orders.len() as u64;
        assert_eq!(count, (1..=n).product::<u64>(), "all orders of {n}");
        let expected = (1..=n).map(|k| count * n / k).sum();
        assert_eq!(passes_of_all(&orders), [expected, count * n], "{count} orders of {n}");
    }
}

#[test]
fn the_mean_over_some_orders_of_ten_is_as_published() {
    const ORDERS: usize = 500;
    let [candidates, leaders] = passes_of_all(&some_orders(10, ORDERS));
    let mean = candidates as f64 / ORDERS as f64;
    assert!((mean - 29.3).abs() < 1.0, "{mean}");
    assert_eq!(leaders, 10 * ORDERS as u64);
}

#[test]
fn with_lelann_every_token_goes_all_the_way_round() {
    for n in [2, 3, 5, 10] {
        for order in [rising(n), falling(n)] {
            assert_eq!(passes(Variant::LeLann, &order, &rising(n)), [n * n, n], "{n} nodes");
            assert_eq!(passes(Variant::LeLann, &order, &[1]), [n * n, n], "one brings in all {n}");
        }
    }
}
