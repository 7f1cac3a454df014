//! What is sensed, by name; and one reading of all of it.

use vipward_core::DegradationSignal;

/// What is sensed.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Signal {
    /// Wrong with this machine: another may be better off.
    Degradation(DegradationSignal),
    /// Too much to do: whoever has the addresses has it.
    Load(Load),
}

/// What follows the addresses.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Load {
    /// Connections of the balancer.
    Connections,
    /// How busy HAProxy says that it is.
    BalancerBusy,
    /// Connections that the kernel tracks.
    Conntrack,
    /// Packets that the kernel dropped, as it could track no more.
    ConntrackDrops,
    /// Connections that the security group tracks.
    EnaConntrack,
    /// Packets that EC2 dropped beyond the instance's allowances.
    EnaDrops,
    /// Connections that no listener had room for.
    Listen,
    /// Processes wait for a processor.
    Cpu,
}

impl Signal {
    /// How many there are.
    pub const COUNT: usize = 16;
    /// Every one, in the order of tables and recordings.
    pub const ALL: [Self; Self::COUNT] = [
        Self::Degradation(DegradationSignal::Memory),
        Self::Degradation(DegradationSignal::MemoryStall),
        Self::Degradation(DegradationSignal::DiskStall),
        Self::Degradation(DegradationSignal::DiskErrors),
        Self::Degradation(DegradationSignal::DiskFull),
        Self::Degradation(DegradationSignal::Steal),
        Self::Degradation(DegradationSignal::Backends),
        Self::Degradation(DegradationSignal::Link),
        Self::Load(Load::Connections),
        Self::Load(Load::BalancerBusy),
        Self::Load(Load::Conntrack),
        Self::Load(Load::ConntrackDrops),
        Self::Load(Load::EnaConntrack),
        Self::Load(Load::EnaDrops),
        Self::Load(Load::Listen),
        Self::Load(Load::Cpu),
    ];

    /// The name in the configuration, the journal, the metrics and recordings.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Degradation(decline) => decline.as_str(),
            Self::Load(Load::Connections) => "connections",
            Self::Load(Load::BalancerBusy) => "balancer-busy",
            Self::Load(Load::Conntrack) => "conntrack",
            Self::Load(Load::ConntrackDrops) => "conntrack-drops",
            Self::Load(Load::EnaConntrack) => "ena-conntrack",
            Self::Load(Load::EnaDrops) => "ena-drops",
            Self::Load(Load::Listen) => "listen",
            Self::Load(Load::Cpu) => "cpu",
        }
    }

    /// The one of that name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == name)
    }

    /// Its place in [`Signal::ALL`].
    #[must_use]
    pub fn index(self) -> usize {
        Self::ALL.iter().position(|it| *it == self).unwrap_or_default()
    }
}

/// One reading of everything: shares from 0 to 1, and of what is counted, how often it happened since the last.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample([Option<f64>; Signal::COUNT]);

impl Sample {
    /// What was read of `signal`; `None` where that cannot be read.
    #[must_use]
    pub fn get(&self, signal: Signal) -> Option<f64> {
        self.0.get(signal.index()).copied().flatten()
    }

    /// Notes what was read.
    pub fn set(&mut self, signal: Signal, value: Option<f64>) {
        if let Some(place) = self.0.get_mut(signal.index()) {
            *place = value.filter(|value| value.is_finite());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_a_name_of_its_own() {
        for (index, signal) in Signal::ALL.into_iter().enumerate() {
            assert_eq!((signal.index(), Signal::named(signal.as_str())), (index, Some(signal)));
        }
        assert_eq!(Signal::named("load"), None);
    }
}
