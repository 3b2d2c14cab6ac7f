//! Code shared by the tests, the GPU suite and the PTX tools.

pub mod carts;
pub mod compiled;
pub mod differential;
pub mod interpreted;
pub mod machine_code;
