//! Compiles Ringhold actors, which are written in a subset of Rust, for CPUs and GPUs.
//!
//! [`front`] checks a module and produces the typed [`ir`]. The back ends never fail: [`native`] emits Rust, and [`cuda`] emits
//! CUDA C++. [`expand`] combines these stages for the macro `#[ringhold::actor]`. Other programs can call them directly:
//!
//! ```
//! use ringhold_compiler::{cuda, front};
//!
//! let source = "
//!     pub mod counter {
//!         pub struct State { pub count: u64 }
//!         pub enum Message { Add { amount: u64 } }
//!         pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
//!             let Message::Add { amount } = message;
//!             state.count += amount;
//!         }
//!     }";
//! use ringhold_compiler::overflow::Arithmetic;
//!
//! let compile = |source: &str| front::compile(Default::default(), source.parse().unwrap(), Vec::new(), Arithmetic::Strict);
//!
//! let module = compile(source).map_err(|(errors, _)| errors)?;
//! assert_eq!(module.name, "counter");
//! assert!(cuda::emit(&module).functions.contains("namespace rh_counter"));
//!
//! let Err((errors, _)) = compile(&source.replace("+= amount", "+= true")) else { panic!("accepted") };
//! assert_eq!(errors.span().start().line, 7);
//! # Ok::<(), syn::Error>(())
//! ```

#![deny(missing_docs)]

pub mod cuda;
pub mod expand;
#[doc(hidden)]
pub mod faults;
pub mod front;
#[doc(hidden)]
pub mod heap;
#[allow(missing_docs, reason = "most nodes are named after the Rust syntax that they stand for")]
pub mod ir;
#[doc(hidden)]
pub mod large;
#[doc(hidden)]
pub mod layout;
pub mod native;
pub mod overflow;
#[doc(hidden)]
pub mod undo;
#[doc(hidden)]
pub mod walk;
