//! Checks the header comments of source files, and the length of files and functions.

use syn::spanned::Spanned;
use syn::visit::{self, Visit};

use crate::{Finding, Repository};

const MAX_FILE_LINES: usize = 500;
const MAX_FUNCTION_LINES: usize = 80;

/// Reports files without a header comment, and files and functions that are too long.
pub fn check(repository: &Repository) -> Vec<Finding> {
    repository.ending_in(".rs").flat_map(|(path, text)| check_file(path, text)).collect()
}

fn check_file(path: &str, text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !text.starts_with("//! ") {
        let what = "does not open with a `//!` that describes its purpose";
        findings.push(Finding::at(path, 1, what));
    }
    let lines = text.lines().count();
    if lines > MAX_FILE_LINES {
        let what = format!("has {lines} lines; split it by concept, at most {MAX_FILE_LINES}");
        findings.push(Finding::about(path, what));
    }
    match syn::parse_file(text) {
        Ok(file) => Functions { path, findings: &mut findings }.visit_file(&file),
        Err(error) => findings.push(Finding::at(path, error.span().start().line, error)),
    }
    findings
}

struct Functions<'a> {
    path: &'a str,
    findings: &'a mut Vec<Finding>,
}

impl Functions<'_> {
    fn measure(&mut self, signature: &syn::Signature, block: &syn::Block) {
        let first = signature.span().start().line;
        let lines = block.span().end().line + 1 - first;
        if lines > MAX_FUNCTION_LINES {
            let name = &signature.ident;
            let what = format!("{name} has {lines} lines; split it, at most {MAX_FUNCTION_LINES}");
            self.findings.push(Finding::at(self.path, first, what));
        }
    }
}

impl<'ast> Visit<'ast> for Functions<'_> {
    fn visit_item_fn(&mut self, function: &'ast syn::ItemFn) {
        self.measure(&function.sig, &function.block);
        visit::visit_item_fn(self, function);
    }

    fn visit_impl_item_fn(&mut self, function: &'ast syn::ImplItemFn) {
        self.measure(&function.sig, &function.block);
        visit::visit_impl_item_fn(self, function);
    }

    fn visit_trait_item_fn(&mut self, function: &'ast syn::TraitItemFn) {
        if let Some(block) = &function.default {
            self.measure(&function.sig, block);
        }
        visit::visit_trait_item_fn(self, function);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(text: &str) -> Vec<String> {
        check_file("a.rs", text).iter().map(ToString::to_string).collect()
    }

    fn function(lines: usize) -> String {
        format!("fn long() {{\n{}}}\n", "    step();\n".repeat(lines - 2))
    }

    #[test]
    fn a_file_without_a_module_doc_is_caught() {
        assert_eq!(findings("//! What it is.\n"), [""; 0]);
        for text in ["", "fn f() {}\n", "// not a doc\n", "//!\n"] {
            assert!(findings(text)[0].starts_with("a.rs:1:"), "{text:?}");
        }
    }

    #[test]
    fn a_long_file_is_caught() {
        let lines = |count| format!("//! Long.\n{}", "\n".repeat(count - 1));
        assert_eq!(findings(&lines(MAX_FILE_LINES)), [""; 0]);
        assert!(findings(&lines(MAX_FILE_LINES + 1))[0].contains("split it by concept"));
    }

    #[test]
    fn a_long_function_is_caught_wherever_it_stands() {
        let longest = function(MAX_FUNCTION_LINES);
        let longer = function(MAX_FUNCTION_LINES + 1);
        for (before, after) in
            [("", ""), ("impl A {\n", "}"), ("trait A {\n", "}"), ("mod a {\n", "}")]
        {
            let file = |function: &str| format!("//! Long.\n{before}{function}{after}\n");
            assert_eq!(findings(&file(&longest)), [""; 0], "{before}");
            assert!(findings(&file(&longer))[0].contains("long has 81 lines"), "{before}");
        }
    }

    #[test]
    fn braces_in_strings_and_comments_do_not_end_a_function() {
        let body = format!("let a = \"}}\"; // }}\n{}", "step();\n".repeat(MAX_FUNCTION_LINES));
        assert_eq!(findings(&format!("//! Long.\nfn f() {{\n{body}}}\n")).len(), 1);
    }
}
