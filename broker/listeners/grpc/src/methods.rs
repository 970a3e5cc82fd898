//! The table of all methods for clients and administrators. It decides how a call depends on a
//! session. The facade decides which grants the call needs, because these depend on its request.

/// How the calls of a method depend on a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    /// Anybody may call it.
    Nothing,
    /// The session must last until the request has arrived. The call may then take effect, so the
    /// caller gets its result.
    SessionAtStart,
    /// The call streams or waits for messages, and ends with the session.
    SessionThroughout,
}

/// Returns true if the calls of a method count for the quota of streams.
pub(crate) fn is_stream(path: &str) -> bool {
    let method = path.rsplit('/').next();
    matches!(
        method,
        Some(
            "PublishStream"
                | "PublishMessages"
                | "FetchStream"
                | "Read"
                | "StreamingPull"
                | "Receive"
                | "Inbox"
        )
    )
}

/// Returns what the method at a path needs; `None` if it is unknown.
#[rustfmt::skip] // a line for each method would hide the table
pub(crate) fn needs(path: &str) -> Option<Needs> {
    Some(match path.strip_prefix('/')?.split_once('/')? {
        ("grpc.health.v1.Health", "Check" | "Watch")
        | ("weir.v1.Session", "Authenticate") => Needs::Nothing,

        ("weir.v1.Publisher", "PublishStream" | "PublishMessages")
        | ("weir.v1.Log", "Fetch" | "FetchStream" | "Read")
        | ("weir.v1.Subscriber", "StreamingPull" | "Pull" | "Receive")
        | ("weir.v1.Requester", "Inbox")
        | ("weir.v1.Transactions", "Check")
        | ("grpc.reflection.v1.ServerReflection", "ServerReflectionInfo")
        // not served; tools try the other version only after UNIMPLEMENTED
        | ("grpc.reflection.v1alpha.ServerReflection", "ServerReflectionInfo")
        => Needs::SessionThroughout,

        ("weir.v1.Publisher", "Publish" | "CancelScheduled" | "AllocateProducerIds" | "PublishToExchange")
        | ("weir.v1.Log", "ListOffsets" | "GetLatest" | "ListPending" | "DeleteRecords")
        | ("weir.v1.Subscriber", "Acknowledge" | "Nack" | "AcknowledgeWithPublish" | "GetPosition"
            | "ExtendDeadline" | "Settle" | "Seek" | "AcknowledgeIds" | "NackIds" | "ExtendIds"
            | "ListConsumers" | "DescribeMessage" | "Skip" | "Redrive")
        | ("weir.v1.Connections", "ListConnections")
        | ("weir.v1.Requester", "Reply")
        | ("weir.v1.Transactions", "InitTransactions" | "Commit" | "Prepare" | "Decide"
            | "ListTransactions" | "GetTransaction" | "AbortTransaction" | "ResumeTransaction")
        | ("weir.v1.Groups", "ListGroups" | "DescribeGroup" | "ResetGroup" | "DeleteGroup")
        | ("weir.v1.Metadata", "Get" | "Describe")
        | ("weir.v1.Admin", "ApplyTopic" | "DeleteTopic" | "ApplySubscription"
            | "ChangeTopic" | "ChangeSubscription"
            | "DeleteSubscription" | "TakeSnapshot" | "DeleteSnapshot" | "OpenRedrive" | "AddBroker"
            | "DrainBroker" | "SetBrokerRack" | "FinalizeUpgrade" | "SetLogLevel")
        | ("weir.v1.Balancing", "GetBalance" | "MovePartition" | "CancelMove")
        | ("weir.v1.Exchanges", "ApplyExchange" | "DeleteExchange" | "Bind" | "Unbind"
            | "GetExchange" | "ListExchanges" | "ListBindings")
        | ("weir.v1.Queues", "DeclareDefinitions" | "ApplyQueuePolicy" | "DeleteQueuePolicy"
            | "GetQueuePolicy" | "ListQueuePolicies")
        | ("weir.v1.Backup", "ReadPositions" | "ReadGroups" | "AwaitTransactions"
            | "BeginRestore" | "StageTopic" | "RestoreExchange" | "ReadTransactionEnds"
            | "RestorePart" | "RestoreGroup" | "SealPartition" | "CommitRestore" | "AbortRestore")
        | ("weir.v1.Session", "WhoAmI" | "Renew")
        | ("weir.v1.Security", "ApplyPolicy" | "DeletePolicy" | "ApplyUser" | "DeleteUser"
            | "ApplyIssuer" | "DeleteIssuer" | "Revoke" | "GetPolicy" | "GetUser" | "ListObjects"
            | "ListIssuers" | "GetSecurity" | "CheckPolicies")
        | ("weir.v1.Access", "Check" | "WhoCan" | "ListDenials") => Needs::SessionAtStart,

        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message as _;

    #[test]
    fn every_method_of_the_api_is_in_the_table_and_every_stream_ends_with_its_session() {
        let set = prost_types::FileDescriptorSet::decode(weir_proto::FILE_DESCRIPTOR_SET).unwrap();
        let services = set.file.iter().flat_map(|file| &file.service);
        for (service, method) in services.flat_map(|s| s.method.iter().map(move |m| (s, m))) {
            let expected = match (service.name(), method.name()) {
                ("Peer", _) => None,
                ("Session", "Authenticate") => Some(Needs::Nothing),
                ("Transactions", "Check") => Some(Needs::SessionThroughout),
                (_, name) if method.server_streaming() || ["Pull", "Fetch"].contains(&name) => {
                    Some(Needs::SessionThroughout)
                }
                _ => Some(Needs::SessionAtStart),
            };
            let path = format!("/weir.v1.{}/{}", service.name(), method.name());
            assert_eq!(needs(&path), expected, "{path}");
        }
    }
}
