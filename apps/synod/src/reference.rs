//! Generates docs/reference/cli.md: the conventions, the exit codes and an index of the commands.

use synod_cli::exit::CODES;

use crate::help;

/// The hand-written start of the page.
const HEAD: &str = include_str!("reference_head.txt");

/// The text of the page.
pub(crate) fn page() -> String {
    let codes = CODES.lines().skip(1).collect::<Vec<_>>().join("\n");
    let mut page = HEAD.replace("{codes}", &codes);

    let cli = help::command();
    for (title, commands) in help::groups(&cli) {
        page += &format!("\n## {title}\n\n");
        for command in commands {
            page += &format!("- `synod {}`: {}\n", command.get_name(), help::summary(command));
        }
    }
    page
}
