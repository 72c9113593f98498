package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/internal/ids"
)

// steadyRetention exceeds recoveryTimeout, so no record is deleted before its reader has it.
const steadyRetention = "90000"

// createExpiringTopic creates a topic with short segments, and with configs.
func (d *deployment) createExpiringTopic(ctx context.Context, name string, configs map[string]string) error {
	all := map[string]string{"segment.ms": "5000", "retention.ms": steadyRetention}
	maps.Copy(all, configs)
	if err := d.createTopic(ctx, name, streamShards, d.voters()); err != nil {
		return err
	}
	return errors.Join(d.alterTopics(ctx, nil, all, name), d.allowExpiry(ctx, name))
}

// allowExpiry lets the replicas of a topic differ in their start.
func (d *deployment) allowExpiry(ctx context.Context, name string) error {
	cl, err := d.dialKafka()
	if err != nil {
		return err
	}
	defer cl.Close()
	return await(ctx, "the ID of "+name, func(ctx context.Context) error {
		topics, err := kadm.NewClient(cl).ListTopics(ctx, name)
		if err = errors.Join(err, topics.Error()); err == nil {
			d.replicas.expiring = append(d.replicas.expiring, ids.TopicID(topics[name].ID).String())
		}
		return err
	})
}

func deleteTopics(ctx context.Context, admin *kadm.Client, names ...string) error {
	return await(ctx, fmt.Sprint("the deletion of ", names), func(ctx context.Context) error {
		deleted, err := admin.DeleteTopics(ctx, names...)
		for _, d := range deleted {
			if !errors.Is(d.Err, kerr.UnknownTopicOrPartition) { // an earlier attempt has succeeded
				err = errors.Join(err, d.Err)
			}
		}
		return err
	})
}
