//! Limits the memory of the objects that one plan creates: each action holds its own copy of a template. The created pods
//! trigger the next plan, which handles the rest.

use super::action::Action;
use coracle_object::footprint::Footprint;

/// Objects up to this size are only limited by their number.
const ORDINARY_BYTES: u64 = 16 << 10;
/// The memory that the objects of one plan may take beyond that.
const EXCESS_BYTES_MAX: u64 = 1 << 20;

#[derive(Default)]
pub struct CreationBudget {
    excess_bytes: u64,
}

impl CreationBudget {
    pub fn charge(&mut self, action: &Action) {
        match action {
            Action::Create { object, .. } => {
                let bytes = Footprint::of_value(object).total();
                self.excess_bytes += bytes.saturating_sub(ORDINARY_BYTES);
            }
            Action::WithFollowUp {
                action, on_success, ..
            } => {
                self.charge(action);
                for action in on_success {
                    self.charge(action);
                }
            }
            _ => {}
        }
    }

    pub fn is_spent(&self) -> bool {
        self.excess_bytes > EXCESS_BYTES_MAX
    }
}

/// The first actions, up to the one that spends the budget. Later ones are never built.
pub fn affordable(actions: impl Iterator<Item = Action>) -> Vec<Action> {
    let (mut budget, mut taken) = (CreationBudget::default(), Vec::new());
    for action in actions {
        budget.charge(&action);
        taken.push(action);
        if budget.is_spent() {
            break;
        }
    }
    taken
}
