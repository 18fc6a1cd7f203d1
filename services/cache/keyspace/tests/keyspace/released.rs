//! The table of commands as it was released.
#![allow(deprecated)]

use synod_cache_keyspace::{COMMANDS, Command};

#[test]
fn the_released_commands_keep_their_rows_and_keys() {
    assert!(COMMANDS.iter().all(|row| format!("{:?}", row.id).eq_ignore_ascii_case(row.name)));
    assert_eq!(Command::find(b"sadd"), None);
    let args: [&[u8]; 5] = [b"MSET", b"a", b"1", b"b", b"2"];
    assert!(Command::find(args[0]).unwrap().key_positions(&args).eq([1, 3]));
}
