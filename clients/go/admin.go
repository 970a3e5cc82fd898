// Creates topics and subscriptions.

package weir

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"
	"weir.dev/client/weirv1"
)

// replicasDefault lets a topic outlast the failure of one broker.
const replicasDefault = 3

type (
	// TopicSpec has the settings of a topic.
	TopicSpec = weirv1.TopicSpec
	// SubscriptionSpec has the settings of a subscription.
	SubscriptionSpec = weirv1.SubscriptionSpec
)

// The values of SubscriptionSpec.Mode.
const (
	// Exclusive allows one consumer, and refuses others. It is the default.
	Exclusive = weirv1.SubscriptionMode_EXCLUSIVE
	// Failover has one active consumer, which another one replaces when it leaves.
	Failover = weirv1.SubscriptionMode_FAILOVER
	// Shared spreads the messages over all consumers.
	Shared = weirv1.SubscriptionMode_SHARED
	// KeyShared spreads the keys over all consumers, and keeps the order of each key.
	KeyShared = weirv1.SubscriptionMode_KEY_SHARED
)

// CreateTopic creates a topic. If the topic exists, it stays as it is. The spec may be nil. The
// defaults are one partition and three replicas, or one replica with fewer than three brokers.
func (c *Client) CreateTopic(ctx context.Context, name string, spec *TopicSpec) (err error) {
	spec = proto.CloneOf(cmp.Or(spec, &TopicSpec{}))
	spec.Partitions = cmp.Or(spec.Partitions, 1)
	if spec.Replicas == 0 {
		if spec.Replicas, err = c.defaultReplicas(ctx, name, spec); err != nil {
			return err
		}
	}

	request := &weirv1.ChangeTopicRequest{Name: name, Spec: spec, ExpectedId: new(uint64(0))}
	_, err = call(ctx, c, weirv1.NewAdminClient, weirv1.AdminClient.ChangeTopic, request)
	return unlessExists(err)
}

// CreateSubscription creates a subscription of spec.Topic. If the subscription exists, it stays as
// it is.
func (c *Client) CreateSubscription(ctx context.Context, name string, spec *SubscriptionSpec) error {
	request := &weirv1.ChangeSubscriptionRequest{Name: name, Spec: spec, ExpectedId: new(uint64(0))}
	_, err := call(ctx, c, weirv1.NewAdminClient, weirv1.AdminClient.ChangeSubscription, request)
	return unlessExists(err)
}

func (c *Client) defaultReplicas(ctx context.Context, topic string, spec *TopicSpec) (uint32, error) {
	request := &weirv1.GetMetadataRequest{Topics: []string{topic}}
	cluster, err := call(ctx, c, weirv1.NewMetadataClient, weirv1.MetadataClient.Get, request)
	if err != nil {
		return 0, err
	}

	// Brokers of every phase count, so that a topic gets no fewer replicas while one is replaced.
	if spec.Memory || len(cluster.Brokers) < replicasDefault {
		return 1, nil
	}
	return replicasDefault, nil
}

func unlessExists(err error) error {
	if hasReason(err, "CONFLICT") {
		return nil
	}
	return err
}
