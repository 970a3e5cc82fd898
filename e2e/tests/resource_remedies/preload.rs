//! Libraries that a broker's pod preloads, to get a wrong clock or the feature level of an older
//! version.

use super::site::{BROKER, CLUSTER, Site};
use anyhow::Result;
use serde_json::{Value, json};

/// Sets the clock back by 50 minutes. The operator's certificates are backdated by an hour, so they
/// stay valid.
pub(super) const SLOW_CLOCK: &str = r#"
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = syscall(SYS_clock_gettime, clock, time);
  if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec -= 50 * 60;
  return result;
}"#;

/// Starts the broker with the last feature level that has no exchanges. A template cannot change
/// the arguments.
pub(super) const LEVEL_9: &str = r#"
#include <stdlib.h>
#include <unistd.h>
__attribute__((constructor)) static void restart(int count, char **given) {
  char *arguments[count + 2];
  for (int at = 0; at < count; at++) arguments[at] = given[at];
  arguments[count] = "--feature-level-max=9";
  arguments[count + 1] = NULL;
  unsetenv("LD_PRELOAD");
  execv(given[0], arguments);
}"#;

impl Site {
    /// Compiles a library into a ConfigMap, and returns the `spec.template` that preloads it.
    pub(super) async fn preloading(&self, code: &str) -> Result<Value> {
        self.run(&format!(
            "cc -shared -fPIC -x c -o library.so - <<'END'{code}\nEND\n\
             kubectl create configmap preload --from-file library.so"
        ))
        .await?;

        Ok(json!({"spec": {
            "volumes": [{"name": "preload", "configMap": {"name": "preload"}}],
            "containers": [{"name": "broker",
                "env": [{"name": "LD_PRELOAD", "value": "/preload/library.so"}],
                "volumeMounts": [{"name": "preload", "mountPath": "/preload"}]}],
        }}))
    }

    /// Changes `spec.template`, and waits until the broker runs with it.
    pub(super) async fn roll_to(&self, template: Value) -> Result<()> {
        let before = self.get(BROKER).await?;
        self.change(CLUSTER, json!({"template": template})).await?;
        self.replaced(&before).await?;
        self.ready(CLUSTER).await
    }
}
