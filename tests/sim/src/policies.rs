//! An administrator who changes a policy and a user, and the properties that their generations must
//! have at every broker.

use crate::World;
use crate::host::Host;
use crate::state::{Asked, Generations, Policies};
use weir_core::ids::BrokerId;
use weir_core::machine::metadata::command::CommandKind;
use weir_core::machine::metadata::security::{Policy, User};
use weir_core::node::Node;

const NAME: &str = "default/access";

impl Policies {
    pub(crate) fn started(&mut self, broker: BrokerId) {
        self.floors.insert(broker, self.newest);
    }
}

fn generations(node: &Node) -> Generations {
    let security = &node.metadata().security;
    let policy = security.policies.get(NAME).map_or(0, |policy| policy.generation);
    [policy, security.users.get(NAME).map_or(0, |user| user.generation)]
}

impl World {
    /// Proposes the next generation of the policy and of the user.
    pub fn change_policy(&mut self) {
        self.policies.proposed += 1;
        self.propose_generation(self.policies.proposed);
    }

    pub(crate) fn change_policies(&mut self) {
        match self.dice.roll(600) {
            0..=3 => self.change_policy(),
            4 => {
                self.count("delayed change of a policy");
                let earlier = self.dice.roll(self.policies.proposed + 1);
                self.propose_generation(earlier);
            }
            _ => {}
        }
    }

    fn propose_generation(&mut self, generation: u64) {
        let Some(controller) = self.controller() else { return };
        let policy = Policy { owner_uid: "uid".into(), generation, ..Policy::new(NAME, vec![]) };
        let user =
            User { name: NAME.into(), owner_uid: "uid".into(), generation, verifiers: vec![] };
        self.propose(controller, Asked::Administer, CommandKind::ApplyPolicy(policy));
        self.propose(controller, Asked::Administer, CommandKind::ApplyUser(user));
    }

    /// Generations by which a broker decides requests; `None` if it decides none.
    pub fn enforced(&self, at: BrokerId) -> Option<Generations> {
        self.hosts.get(&at)?.node().filter(|n| n.has_current_metadata()).map(generations)
    }

    /// Checks that a broker never returns to an earlier generation, not even by a restart.
    pub(crate) fn check_policies(&mut self, at: BrokerId) {
        let Some(node) = self.hosts.get(&at).and_then(Host::node) else { return };
        let (applied, decides) = (generations(node), node.has_current_metadata());
        let Policies { newest, floors, .. } = &mut self.policies;
        *newest = [0, 1].map(|i| newest[i].max(applied[i]));
        if decides {
            let floor = floors.insert(at, applied).expect("it was started");
            let has_grown = applied.iter().zip(floor).all(|(applied, floor)| *applied >= floor);
            assert!(has_grown, "broker {at} decides by generations {applied:?} after {floor:?}");
        }
    }

    /// Checks that all brokers of a recovered cluster decide by the newest generations.
    pub(crate) fn check_convergence(&self) {
        for at in self.brokers().into_iter().filter(|at| self.metadata_replica(*at).is_some()) {
            assert_eq!(self.enforced(at), Some(self.policies.newest), "policies of broker {at}");
        }
    }
}
