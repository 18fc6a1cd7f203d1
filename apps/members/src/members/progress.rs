//! Shows how a node catches up.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use synod_engine::NodeId;

/// A progress bar that appears on a terminal at the first update.
#[derive(Debug)]
pub(super) struct Progress {
    bar: Option<ProgressBar>,
    is_quiet: bool,
}

impl Progress {
    pub(super) fn new(is_quiet: bool) -> Self {
        Self { bar: None, is_quiet }
    }

    pub(super) fn show(&mut self, node: NodeId, behind: u64) {
        if self.is_quiet {
            return;
        }
        let bar = self.bar.get_or_insert_with(|| {
            let template = "node {prefix} is catching up {bar:40} {msg}";
            let style = ProgressStyle::with_template(template).expect("the template is valid");
            let bar = ProgressBar::new(0).with_style(style).with_prefix(node.0.to_string());
            bar.enable_steady_tick(Duration::from_millis(200));
            bar
        });
        let most = bar.length().unwrap_or(0).max(behind);
        bar.set_length(most);
        bar.set_position(most - behind);
        bar.set_message(format!("{behind} entries to go"));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}
