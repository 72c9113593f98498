package topiccmd

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
)

// configsPatch converts changes for the control API.
func configsPatch(changes configChanges) *apitypes.TopicConfigsPatch {
	patch := &apitypes.TopicConfigsPatch{Set: map[string]string{}}
	for name, value := range changes {
		if value == nil {
			patch.Reset = append(patch.Reset, name)
		} else {
			patch.Set[name] = *value
		}
	}
	return patch
}

// change applies changes to t, whose configs were before. It sets the number of replicas unless that is nil.
func (a *topicAdmin) change(
	ctx context.Context, t *topic, before kafkaconn.ConfigList, changes configChanges, replicas *int64,
) error {
	mayDelete := false
	for name := range changes {
		mayDelete = mayDelete || kafka.MayDeleteRecords(name)
		if !t.durable() && changes[name] != nil && strings.HasPrefix(name, "retention.") {
			a.Warnf("%s has no effect on an in-memory topic", name)
		}
	}
	if !mayDelete {
		return a.alter(ctx, t, changes, replicas)
	}
	req := apitypes.TopicChangeRequest{Configs: configsPatch(changes)}
	if t.detail == nil || replicas != nil {
		if patch, err := streamPatch(changes); err == nil {
			patch.ReplicationFactor = replicas
			req = apitypes.TopicChangeRequest{Settings: (*apitypes.StreamSettings)(&patch)}
		} else if t.detail == nil {
			return err
		}
	}
	var preview apitypes.TopicChange
	return a.withAction(ctx, t, "change", &req.Guard, &req, &preview, func(action *cli.Action) error {
		// A server that counts records returns a limit whenever it knows their number. One of 0.4.0 does neither.
		if preview.Records == 0 && preview.Request.MaxRecords == nil && preview.UnfinishedJobs == 0 {
			if err := a.confirmLowerLimit(t, before, changes); err != nil {
				return err
			}
		}
		return a.runChange(ctx, t, action, &preview, replicas)
	}, func() error {
		if err := a.confirmLowerLimit(t, before, changes); err != nil {
			return err
		}
		if err := a.checkSameTopic(ctx, t); err != nil {
			return err
		}
		return a.alter(ctx, t, changes, replicas)
	})
}

func (a *topicAdmin) runChange(
	ctx context.Context, t *topic, action *cli.Action, preview *apitypes.TopicChange, replicas *int64,
) (err error) {
	switch {
	case preview.UnfinishedJobs != 0, preview.Records != 0 && a.Proc.InTerminal && a.Proc.OutTerminal:
		if err := action.Confirm(&preview.Effect, false); err != nil {
			return err
		}
		preview.Request.MaxRecords = action.Limit(preview.Request.MaxRecords)
	case preview.Records != 0: // as with Kafka's tools, a script needs no --yes
		a.Warnf("this will %s", cli.EscapeUnprintable(preview.Summary))
		fallthrough
	default:
		preview.Request.MaxRecords = nil // nobody was asked, and a script must not fail because a record has just aged
	}
	preview.Request.UnfinishedJobs = action.Accepts(preview.Request.UnfinishedJobs)
	if err := action.Run(ctx, preview.Request, nil); err != nil {
		return cli.WithOp("change configuration of "+t.name.String(), err)
	}
	if preview.Request.Settings != nil {
		t.stream, err = a.control.Stream(ctx, t.name)
	} else if replicas != nil {
		err = a.patchStream(ctx, t, apitypes.StreamPatch{ReplicationFactor: replicas})
		return cli.WithOp("changed the configs, but not the replicas", err)
	}
	return err
}

// confirmLowerLimit asks on a terminal before a retention limit is lowered. As with Kafka's tools, a script needs no
// --yes.
func (a *topicAdmin) confirmLowerLimit(t *topic, before kafkaconn.ConfigList, changes configChanges) error {
	for _, name := range []string{kafkaconn.ConfigMaxAge, kafkaconn.ConfigMaxSize} {
		if changes[name] == nil || !t.durable() {
			continue
		}
		from, _ := strconv.ParseInt(before.Get(name).Value, 10, 64)
		to, err := strconv.ParseInt(*changes[name], 10, 64)
		lowers := err == nil && to >= 0 && (from < 0 || to < from)
		if lowers && a.Proc.InTerminal && a.Proc.OutTerminal {
			return a.Confirm(fmt.Sprintf("lower %s of %s to %d, and permanently delete the records beyond that",
				name, t.name, to))
		}
	}
	return nil
}

// alter applies the changes in one request if either protocol can express them all.
func (a *topicAdmin) alter(ctx context.Context, t *topic, changes configChanges, replicas *int64) error {
	if t.detail != nil && replicas == nil {
		return a.alterConfigs(ctx, t.detail.Topic, changes)
	}
	if err := a.requireControl("--replicas"); err != nil {
		return err
	}
	patch, err := streamPatch(changes)
	if err == nil {
		patch.ReplicationFactor = replicas
		return a.patchStream(ctx, t, patch)
	} else if t.detail == nil {
		return err
	}
	if err := a.alterConfigs(ctx, t.detail.Topic, changes); err != nil {
		return err
	}
	err = a.patchStream(ctx, t, apitypes.StreamPatch{ReplicationFactor: replicas})
	return cli.WithOp("changed the configs, but not the replicas", err)
}

func (a *topicAdmin) alterConfigs(ctx context.Context, topic string, changes configChanges) error {
	var list []kadm.AlterConfig
	for name, value := range changes {
		op := kadm.SetConfig
		if value == nil {
			op = kadm.DeleteConfig
		}
		list = append(list, kadm.AlterConfig{Op: op, Name: name, Value: value})
	}
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	responses, err := a.kafka.Admin.AlterTopicConfigs(ctx, list, topic)
	r, missing := responses.On(topic, nil)
	return kafka.Wrap("change configuration of "+topic, cmp.Or(err, missing, r.Err), r.ErrMessage)
}
