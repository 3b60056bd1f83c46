//! Simpler versions of a plan, to find the simplest one that still fails.

use std::time::Duration;

use toml::{Table, Value};

use super::Plan;

/// Plain values, which replace unusual ones.
const BASELINE_SETTINGS: &str = include_str!("plain.toml");
/// The section whose settings are tried one by one.
const WORKLOAD: &str = "workload";

/// A setting of a plan that differs from the plain value.
#[derive(Clone, PartialEq, Debug)]
pub struct SettingOverride {
    /// True for a setting in [`WORKLOAD`]. Otherwise it is a setting of the plan or a whole section.
    in_workload: bool,
    key: String,
    value: Value,
}

impl Plan {
    /// The plan with its fault phase ending at `end`, without later faults.
    pub fn truncated_at(&self, end: Duration) -> Plan {
        let mut plan = self.clone();
        plan.fault_phase = plan.fault_phase.min(end);
        plan.faults.retain(|(at, _)| *at <= end);
        plan
    }

    /// The plan with fewer clients, without faults that name the others.
    pub fn with_clients(&self, clients: u8) -> Plan {
        let mut plan = Plan { clients, ..self.clone() };
        plan.faults.retain(|(_, fault)| fault.required_nodes_and_clients().1 <= clients);
        plan
    }

    /// The plan with one node, without faults that name others.
    pub fn with_one_node(&self) -> Plan {
        let mut plan = Plan { nodes: 1, ..self.clone() };
        plan.faults
            .retain(|(_, fault)| fault.required_nodes_and_clients().0 <= 1 && !fault.loses_log());
        plan.resize_clock_skews();
        plan
    }

    /// The settings that differ from the plain values.
    pub fn overrides(&self) -> Vec<SettingOverride> {
        let mut overrides = Vec::new();
        let settings = self.settings_table();
        for (key, baseline) in self.baseline() {
            match (&baseline, settings.get(&key)) {
                (Value::Table(baseline), Some(Value::Table(settings))) if key == WORKLOAD => {
                    let differs = |key: &String, value: &Value| {
                        baseline.get(key).is_some_and(|baseline| baseline != value)
                    };
                    let differing = settings.iter().filter(|(key, value)| differs(key, value));
                    overrides.extend(differing.map(|(key, value)| SettingOverride {
                        in_workload: true,
                        key: key.clone(),
                        value: value.clone(),
                    }));
                }
                (baseline, Some(value)) if baseline != value => {
                    overrides.push(SettingOverride {
                        in_workload: false,
                        key,
                        value: value.clone(),
                    });
                }
                _ => {}
            }
        }
        overrides
    }

    /// The plan with plain values for all settings except for these.
    pub fn with_overrides(&self, overrides: &[SettingOverride]) -> Plan {
        let mut table = self.settings_table();
        for (key, baseline) in self.baseline() {
            match (table.get_mut(&key), baseline) {
                (Some(Value::Table(settings)), Value::Table(baseline)) => settings.extend(baseline),
                (_, baseline) => {
                    table.insert(key, baseline);
                }
            }
        }
        for SettingOverride { in_workload, key, value } in overrides {
            let section = match in_workload {
                true => table.get_mut(WORKLOAD).and_then(Value::as_table_mut),
                false => Some(&mut table),
            };
            if let Some(section) = section {
                section.insert(key.clone(), value.clone());
            }
        }
        let plan: Plan = table.try_into().expect("settings of a plan make a plan");
        Plan { seed: self.seed, faults: self.faults.clone(), ..plan }
    }

    fn settings_table(&self) -> Table {
        // The seed may exceed the integers of TOML.
        Table::try_from(Plan { seed: 0, ..self.clone() }).expect("a plan has a text")
    }

    fn baseline(&self) -> Table {
        let mut baseline: Table = BASELINE_SETTINGS.parse().expect("the plain settings are TOML");
        let clocks = vec![Value::Integer(0); self.nodes as usize];
        baseline.insert("skew".to_owned(), Value::Array(clocks));
        baseline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_restored_from_its_oddities() {
        for seed in 0..100 {
            let plan = Plan::from_seed(seed, None);
            let overrides = plan.overrides();
            assert!(overrides.len() > 10);
            assert_eq!(plan.with_overrides(&overrides), plan);
            let baseline = plan.with_overrides(&[]);
            assert!(baseline.overrides().is_empty());
            assert_eq!((&baseline.faults, baseline.nodes), (&plan.faults, plan.nodes));
            let half = plan.with_overrides(&overrides[..5]);
            assert_eq!(half.overrides().len(), 5);
        }
    }

    #[test]
    fn faults_of_removed_nodes_and_clients_are_left_out() {
        for seed in 0..100 {
            let plan = Plan::from_seed(seed, None);
            assert!(
                plan.with_clients(1)
                    .faults
                    .iter()
                    .all(|(_, fault)| fault.required_nodes_and_clients().1 <= 1)
            );
            let one = plan.with_one_node();
            assert!(
                one.clock_skew_ppm.len() == 1
                    && one
                        .faults
                        .iter()
                        .all(|(_, fault)| fault.required_nodes_and_clients().0 <= 1)
            );
            let half = plan.truncated_at(plan.fault_phase / 2);
            assert!(half.faults.iter().all(|(at, _)| *at <= half.fault_phase));
        }
    }
}
