//! The mathematical functions are added to a module, but take none of its names.

#[ringhold::actor]
pub mod probe {
    const HALF_PI: f64 = 1.5;

    pub struct State {
        pub exp: f64,
    }

    pub enum Message {
        Go,
    }

    impl State {
        fn sin(&self) -> f64 {
            ratio(self.exp)
        }
    }

    fn ratio(x: f64) -> f64 {
        x / HALF_PI
    }

    pub fn next(state: &State) -> f64 {
        if matches!(state.exp.exp() as u32, 1) { 3f64.log(state.exp + 3.0) + state.sin().cos() } else { 0.0 }
    }

    pub fn handle(state: &mut State, _message: Message, ctx: &mut Context) {
        ctx.log("{}", state.sin());
        state.exp = next(state);
    }
}

fn main() {
    assert_eq!(probe::next(&probe::State { exp: 0.0 }), 2.0);
}
