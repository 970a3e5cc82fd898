# Tells Argo CD when Weir's resources are healthy:
#   kubectl -n argocd patch configmap argocd-cm --patch-file argocd-health.yaml
data:
  resource.customizations.health.weir.dev_StreamCluster: |
    if obj.spec.paused then
      return {status = "Suspended", message = "spec.paused is true"}
    end
    if obj.spec.hibernated then
      return {status = "Suspended", message = "spec.hibernated is true"}
    end
    if obj.status == nil or obj.status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "waiting for the operator"}
    end
    local health = {status = "Healthy", message = ""}
    for _, condition in ipairs(obj.status.conditions or {}) do
      if condition.status == "True" and condition.type == "Stalled" then
        return {status = "Degraded", message = condition.message}
      elseif condition.status == "True" and condition.type == "Reconciling" then
        health = {status = "Progressing", message = condition.message}
      end
    end
    return health
  resource.customizations.health.weir.dev_Topic: &declared |
    if obj.status == nil or obj.status.observedGeneration ~= obj.metadata.generation then
      return {status = "Progressing", message = "waiting for the operator"}
    end
    local health = {status = "Progressing", message = "waiting for the operator"}
    for _, condition in ipairs(obj.status.conditions or {}) do
      if condition.status == "True" and condition.type == "Stalled" then
        return {status = "Degraded", message = condition.message}
      elseif condition.type == "Ready" then
        health.message = condition.message
        if condition.status == "True" then
          health.status = "Healthy"
        elseif condition.reason == "ClusterHibernated" or condition.reason == "ClusterStandby" or condition.reason == "Expired" then
          health.status = "Suspended"
        end
      end
    end
    return health
  resource.customizations.health.weir.dev_Subscription: *declared
  resource.customizations.health.weir.dev_Exchange: *declared
  resource.customizations.health.weir.dev_QueuePolicy: *declared
  resource.customizations.health.weir.dev_AccessPolicy: *declared
  resource.customizations.health.weir.dev_StreamUser: *declared
