//! Checks that a program does not call the facade of the released types.

use std::path::Path;
use std::process::Command;

/// Every function of the facade converts, and the linker drops the conversions unless the program can reach one.
pub fn assert_not_linked(program: &Path) {
    let has_symbol = |part: &str| Command::new("grep").args(["-qaF", part]).arg(program).status().unwrap().success();
    assert!(has_symbol("13meshgate_core7compile"), "{} has no symbols", program.display());
    for conversion in ["10to_current", "11to_released"] {
        assert!(!has_symbol(conversion), "{} calls a function in `compat`", program.display());
    }
}
