//! Consumer groups of Kafka's clients, for tools.

use crate::GrpcContext;
use prost::Message as _;
use tonic::{Request, Response};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::groups::consumer_protocol::{CONSUMER, assigned_partitions};
use weir_engine::groups::records::{MemberRecord, Offset};
use weir_engine::groups::requests::{GroupError, GroupRequest, NamedPartitions};
use weir_engine::groups::{GroupFailure, GroupName, TopicOffsets};
use weir_proto::v1;
use weir_proto::v1::groups_server::Groups;
use weir_rpc::api::RpcResult;
use weir_rpc::names::Names;
use weir_rpc::response::{self, EncodedResponse};
use weir_rpc::status::OrStatus as _;
use weir_security::Session;

/// Size at which a page of groups ends, in bytes.
const PAGE_BYTES: usize = 512 << 10;

pub(crate) fn group_name(session: &Session, name: &str) -> Result<GroupName, Error> {
    let full = Names(&session.namespace).full(name)?;
    GroupName::new(full.split('/').next().unwrap_or_default(), &GroupName::id_of(&full))
}

/// Leaves out offsets that mean none, from which tools would compute a lag.
fn to_wire(topics: Vec<TopicOffsets>) -> Vec<v1::GroupTopic> {
    let offset = |o: &Offset| v1::GroupOffset { partition: o.partition, offset: o.offset };
    let topic = |of: TopicOffsets| v1::GroupTopic {
        name: of.topic,
        offsets: of.offsets.iter().filter(|o| o.is_position()).map(offset).collect(),
    };
    topics.into_iter().map(topic).filter(|topic| !topic.offsets.is_empty()).collect()
}

/// `held` is the assignment of a member of the consumer protocol.
fn member(member: MemberRecord, is_consumer: bool, held: Vec<NamedPartitions>) -> v1::GroupMember {
    let held = held.iter().map(|of| {
        (of.name.split_once('/').map_or(&*of.name, |(_, short)| short), of.partitions.clone())
    });
    let assigned = is_consumer.then(|| assigned_partitions(&member.assignment)).flatten();
    let topic = |(topic, partitions): (&str, Vec<u32>)| v1::GroupAssignment {
        topic: topic.into(),
        partitions,
    };
    v1::GroupMember {
        assignment: assigned.into_iter().flatten().chain(held).map(topic).collect(),
        id: member.id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        host: member.client_host,
    }
}

impl GrpcContext {
    /// A cluster without coordinators has no group.
    fn or_unknown(&self, failure: GroupFailure) -> GroupFailure {
        match failure {
            GroupFailure::Broker(error)
                if error.kind == ErrorKind::NotLeader && self.broker.groups.coordinators() == 0 =>
            {
                GroupError::UnknownGroup.into()
            }
            other => other,
        }
    }

    async fn read_group(
        &self,
        session: &Session,
        name: &str,
    ) -> Result<v1::DescribeGroupResponse, GroupFailure> {
        let groups = &self.broker.groups;
        let name = group_name(session, name)?;
        let membership = groups.describe(session, &name).await.map_err(|e| self.or_unknown(e))?;
        let is_consumer = membership.protocol_type == CONSUMER;
        let group = v1::Group {
            name: name.full().to_owned(),
            state: membership.phase().name().to_owned(),
            group_type: membership.group_type().name().to_owned(),
            members: membership.members.len() as u32,
            topics: to_wire(groups.offsets(session, &name).await?),
        };
        let describe = |of: MemberRecord| {
            let assigned = of.consumer.iter().flat_map(|state| state.assigned());
            let held = groups.visible_partitions(session, assigned);
            member(of, is_consumer, held)
        };
        Ok(v1::DescribeGroupResponse {
            group: Some(group),
            generation: membership.generation,
            protocol: membership.protocol,
            members: membership.members.into_iter().map(describe).collect(),
        })
    }

    pub(crate) async fn page_of_groups(
        &self,
        session: &Session,
        request: &v1::ListGroupsRequest,
    ) -> Result<v1::ListGroupsResponse, Error> {
        let groups = &self.broker.groups;
        let v1::ListGroupsRequest { coordinator, page_token } = request;
        let mut page =
            v1::ListGroupsResponse { coordinators: groups.coordinators(), ..Default::default() };
        let listed = groups.list_of(session, *coordinator).await?;
        let mut bytes = 0;
        for found in listed.into_iter().filter(|group| group.name >= *page_token) {
            if bytes >= PAGE_BYTES {
                page.next_page_token = found.name;
                break;
            }
            let topics = found.stored.map(|stored| groups.visible_offsets(session, &stored));
            let group = v1::Group {
                group_type: found.group_type.name().to_owned(),
                name: found.name,
                state: found.phase.name().to_owned(),
                members: found.members as u32,
                topics: to_wire(topics.unwrap_or_default()),
            };
            bytes += group.encoded_len();
            page.groups.push(group);
        }
        Ok(page)
    }

    pub(crate) async fn charged<T, R: prost::Message + Default>(
        &self,
        request: &Request<T>,
        response: R,
    ) -> Response<R> {
        let held =
            self.budget().status(self.connection(request)).take(response.encoded_len()).await;
        response::once(Default::default(), EncodedResponse::new(&response, held))
    }
}

#[weir_rpc::async_service]
impl Groups for GrpcContext {
    async fn list_groups(
        &self,
        request: Request<v1::ListGroupsRequest>,
    ) -> RpcResult<v1::ListGroupsResponse> {
        let session = self.session(&request);
        let page = self.page_of_groups(&session, request.get_ref()).await.or_status()?;
        Ok(self.charged(&request, page).await)
    }

    async fn describe_group(
        &self,
        request: Request<v1::DescribeGroupRequest>,
    ) -> RpcResult<v1::DescribeGroupResponse> {
        let session = self.session(&request);
        let described = self.read_group(&session, &request.get_ref().name).await;
        Ok(self.charged(&request, described.map_err(Error::from).or_status()?).await)
    }

    async fn reset_group(
        &self,
        request: Request<v1::ResetGroupRequest>,
    ) -> RpcResult<v1::ResetGroupResponse> {
        let session = self.session(&request);
        let v1::ResetGroupRequest { name, topics } = request.into_inner();
        let name = group_name(&session, &name).or_status()?;
        let topic = |of: v1::GroupTopic| {
            let offsets = of.offsets.iter().map(|o| (o.partition, o.offset)).collect();
            Ok((Names(&session.namespace).full(&of.name)?, offsets))
        };
        let topics: Vec<_> =
            topics.into_iter().map(topic).collect::<Result<_, Error>>().or_status()?;
        let reset = self.broker.groups.reset(&session, &name, &topics).await;
        reset.map_err(Error::from).or_status()?;
        Ok(Response::new(v1::ResetGroupResponse {}))
    }

    async fn delete_group(
        &self,
        request: Request<v1::DeleteGroupRequest>,
    ) -> RpcResult<v1::DeleteGroupResponse> {
        let session = self.session(&request);
        let name = group_name(&session, &request.get_ref().name).or_status()?;
        let deleted = self.broker.groups.request(&session, &name, GroupRequest::Delete).await;
        deleted.map_err(|failure| Error::from(self.or_unknown(failure))).or_status()?;
        Ok(Response::new(v1::DeleteGroupResponse {}))
    }
}
