//! Failpoints: places where the simulator injects a fault, to verify that its checks detect the fault.
//!
//! A `failpoint!` line next to the correct code describes the faulty behaviour. Without the `failpoints` feature that
//! line does nothing, and no fault can be planted.

/// Declares the faults of a module, and a function `plant` that activates one of them in the current thread.
#[macro_export]
macro_rules! failpoints {
    ($(#[$about:meta])* $name:ident { $($(#[$does:meta])* $fault:ident,)* }) => {
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$does])* $fault,)*
        }

        #[cfg(feature = "failpoints")]
        thread_local! {
            static PLANTED: std::cell::Cell<Option<$name>> = const { std::cell::Cell::new(None) };
        }

        /// Activates a fault in this thread in place of the previous one; `None` deactivates it.
        #[cfg(feature = "failpoints")]
        pub fn plant(fault: Option<$name>) {
            PLANTED.set(fault);
        }

        impl $name {
            #[cfg(feature = "failpoints")]
            pub(crate) fn is_planted(self) -> bool {
                PLANTED.get() == Some(self)
            }

            #[cfg(not(feature = "failpoints"))]
            pub(crate) const fn is_planted(self) -> bool {
                false
            }
        }
    };
}

/// Evaluates `$wrong` if this fault is planted.
#[macro_export]
macro_rules! failpoint {
    ($fault:expr => $wrong:expr) => {
        if $fault.is_planted() {
            $wrong;
        }
    };
}
