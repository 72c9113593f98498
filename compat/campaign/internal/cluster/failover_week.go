package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/admin/api/apitypes"
)

const (
	// temporary names a topic, a group and a subject that the source creates, deletes and creates again.
	temporary = "temporary"
	// localTopic exists only on the target.
	localTopic = "local"
	// localGroupLimit is how soon a new group must read from localTopic. It allows for the delay of a first rebalance.
	localGroupLimit = 10 * time.Second
)

// ordinaryWeek changes the source and the mirror between the faults, as their users would.
type ordinaryWeek struct {
	source, target *deployment
	generation     int64              // of the temporary objects, which is also their number of records and their offset
	schemas        []sr.SubjectSchema // that the target has served
	localGroups    int
}

func (w *ordinaryWeek) start(ctx context.Context) error {
	if err := w.target.createTopic(ctx, localTopic, 1, len(w.target.nodes)); err != nil {
		return err
	}
	return w.target.felixctl(ctx, "produce %s hello", localTopic)
}

// step makes the change that precedes a fault. A new group on the target then reads the local topic.
func (w *ordinaryWeek) step(ctx context.Context, round int) error {
	// There are five, so that each meets each of the four kinds of fault.
	steps := []struct {
		name string
		run  func(context.Context) error
	}{
		{"create a topic, a group and a subject", w.create},
		{"wait for their copies", w.awaitCopies},
		{"pause and resume", w.pause},
		{"delete them on the source", w.delete},
		{"keep the deleted topic's copy", w.awaitFailure},
	}
	s := steps[round%len(steps)]
	logf("%s", s.name)
	if err := s.run(ctx); err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return w.startLocalGroup(ctx)
}

// withSource repeats do until it succeeds.
func (w *ordinaryWeek) withSource(ctx context.Context, what string, do func(context.Context, *kadm.Client, *sr.Client) error) error {
	cl, err := w.source.dialKafka()
	if err != nil {
		return err
	}
	defer cl.Close()
	registry, err := dialRegistry(w.source.nodes[0])
	if err != nil {
		return err
	}
	return await(ctx, what, func(ctx context.Context) error { return do(ctx, kadm.NewClient(cl), registry) })
}

func (w *ordinaryWeek) schema() sr.Schema {
	return sr.Schema{Schema: fmt.Sprintf(`{"type":"fixed","name":"Temporary","size":%d}`, w.generation)}
}

func (w *ordinaryWeek) create(ctx context.Context) error {
	w.generation++
	err := w.source.createTopic(ctx, temporary, 1, len(w.source.nodes))
	for i := int64(0); i < w.generation && err == nil; i++ {
		err = w.source.felixctl(ctx, "produce %s %d", temporary, w.generation)
	}
	if err != nil {
		return err
	}
	return w.withSource(ctx, "the group and the subject", func(ctx context.Context, admin *kadm.Client, registry *sr.Client) error {
		offsets := kadm.Offsets{temporary: {0: {Topic: temporary, At: w.generation, LeaderEpoch: -1}}}
		_, err := registry.CreateSchema(ctx, temporary, w.schema())
		return errors.Join(err, admin.CommitAllOffsets(ctx, temporary, offsets))
	})
}

// awaitCopies follows the remedy for the previous topic's failed copy, and waits for the new objects on the target.
func (w *ordinaryWeek) awaitCopies(ctx context.Context) error {
	if w.generation > 1 {
		if err := w.target.felixctl(ctx, "topic delete %s --yes", temporary); err != nil {
			return err
		}
	}
	var want sr.SubjectSchema
	if err := w.withSource(ctx, "the schema", func(ctx context.Context, _ *kadm.Client, registry *sr.Client) (err error) {
		want, err = registry.SchemaByVersion(ctx, temporary, -1)
		return err
	}); err != nil {
		return err
	}
	w.schemas = append(w.schemas, want)
	cl, err := w.target.dialKafka()
	if err != nil {
		return err
	}
	defer cl.Close()
	return await(ctx, "the copies", func(ctx context.Context) error {
		offsets, err := kadm.NewClient(cl).FetchOffsets(ctx, temporary)
		if got := offsets[temporary][0].At; err != nil || got != w.generation {
			return errors.Join(err, fmt.Errorf("the copied offset is %d, not %d", got, w.generation))
		}
		return w.checkSchemas(ctx)
	})
}

// checkSchemas requires the target to serve the schema of every generation under the source's ID.
func (w *ordinaryWeek) checkSchemas(ctx context.Context) error {
	registry, err := dialRegistry(w.target.nodes[0])
	if err != nil {
		return err
	}
	for _, want := range w.schemas {
		if got, err := registry.SchemaByID(ctx, want.ID); err != nil || got.Schema != want.Schema.Schema {
			return errors.Join(err, fmt.Errorf("schema %d is %q, not %q", want.ID, got.Schema, want.Schema.Schema))
		}
	}
	return nil
}

func (w *ordinaryWeek) pause(ctx context.Context) error {
	if err := w.target.felixctl(ctx, "mirror pause source"); err != nil {
		return err
	}
	return errors.Join(w.startLocalGroup(ctx), w.target.felixctl(ctx, "mirror resume source"))
}

// delete removes the group first, and requires the target to follow. Its offsets would stay once the topic is gone.
func (w *ordinaryWeek) delete(ctx context.Context) error {
	if err := w.source.felixctl(ctx, "group delete %s --yes", temporary); err != nil {
		return err
	}
	cl, err := w.target.dialKafka()
	if err != nil {
		return err
	}
	defer cl.Close()
	if err := await(ctx, "the group's copy to be deleted", func(ctx context.Context) error {
		groups, err := kadm.NewClient(cl).ListGroups(ctx)
		if _, listed := groups[temporary]; listed {
			return errors.New("it is still listed")
		}
		return err
	}); err != nil {
		return err
	}
	return w.withSource(ctx, "the deletion", func(ctx context.Context, admin *kadm.Client, registry *sr.Client) error {
		if _, err := admin.DeleteTopic(ctx, temporary); err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return err
		}
		_, _ = registry.DeleteSubject(ctx, temporary, sr.SoftDelete) // the next call fails if this has had no effect
		_, err := registry.DeleteSubject(ctx, temporary, sr.HardDelete)
		return err
	})
}

func (w *ordinaryWeek) awaitFailure(ctx context.Context) error {
	return await(ctx, "the copy to fail", func(ctx context.Context) error {
		var m apitypes.Mirror
		err := w.target.getJSON(ctx, w.target.nodes[0], "/v1/mirrors/source", &m)
		if !slices.ContainsFunc(m.Topics, func(t apitypes.MirroredTopic) bool {
			return t.Topic == temporary && t.State == apitypes.MirrorFailed
		}) {
			return errors.Join(err, fmt.Errorf("the mirror has the topics %+v", m.Topics))
		}
		return nil
	})
}

// startLocalGroup requires a new group to read the local topic without waiting for the mirror.
func (w *ordinaryWeek) startLocalGroup(ctx context.Context) error {
	w.localGroups++
	cl, err := w.target.dialKafka(kgo.ConsumerGroup(fmt.Sprint("local-", w.localGroups)), kgo.ConsumeTopics(localTopic))
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, localGroupLimit)
	defer cancel()
	for {
		if fetches := cl.PollFetches(ctx); fetches.NumRecords() > 0 {
			return nil
		} else if ctx.Err() != nil {
			return fmt.Errorf("a new group has read nothing from a local topic in %v: %w", localGroupLimit, fetches.Err())
		}
	}
}
