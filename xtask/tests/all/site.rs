//! The lab's static site. `.ci/long site` builds it and compares it with the binary.

#[test]
fn a_directory_with_other_files_is_refused() {
    let root = xtask::root();
    for taken in ["docs", "README.md"] {
        let error = xtask::site::build(&root, &root.join(taken)).unwrap_err();
        assert!(error.to_string().contains("is in use"), "{error}");
    }
}
