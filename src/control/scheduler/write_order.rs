//! Keeps the writes about one pod in the order of their decisions. Otherwise an old reason could replace a new one, or a binding's condition.

use crate::pod_and_node_info::PodKey;
use futures::future::{BoxFuture, FutureExt};
use std::collections::HashMap;
use tokio_util::sync::CancellationToken;

/// The end of each pod's last write.
#[derive(Default)]
pub struct WriteOrder(HashMap<PodKey, CancellationToken>);

impl WriteOrder {
    pub fn is_writing(&self, pod: &PodKey) -> bool {
        self.0.get(pod).is_some_and(|end| !end.is_cancelled())
    }

    /// Makes `write` wait for the pod's earlier ones.
    pub fn append<T: 'static>(
        &mut self,
        pod: PodKey,
        write: BoxFuture<'static, T>,
    ) -> BoxFuture<'static, T> {
        self.0.retain(|_, end| !end.is_cancelled());
        let end = CancellationToken::new();
        let earlier = self.0.insert(pod, end.clone());
        async move {
            let _end = end.drop_guard();
            if let Some(earlier) = earlier {
                earlier.cancelled().await;
            }
            write.await
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_of_one_pod_wait_for_each_other() {
        let mut order = WriteOrder::default();
        let key = |name: &str| (String::new(), name.to_owned());
        let [first, mut second, other] =
            ["a", "a", "b"].map(|name| order.append(key(name), async {}.boxed()));
        assert_eq!((&mut second).now_or_never(), None);
        assert_eq!(other.now_or_never(), Some(()));
        assert_eq!(first.now_or_never(), Some(()));
        assert!(order.is_writing(&key("a")));
        assert_eq!(second.now_or_never(), Some(()));
        assert!(!order.is_writing(&key("a")));
    }
}
