package controller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// No node serves below metadata.MetadataOldest. Every node that finds such a version waits in Open, and the one that
// leads migrates it in a log entry of its own.
//
// Unlike finalizing, the migration ignores the nodes that are down, because a cluster with a node down could otherwise
// never start. It must not ignore a running node of an earlier release. That node may be unable to read the result, or
// may pass it on to one that is, and its operator expects that a rollback is still possible.

// migrationRetryPause is the longest wait of a node before it checks again whether it must migrate.
const migrationRetryPause = time.Second

var errNotMigrated = fmt.Errorf("%w: the metadata has yet to be migrated", ErrNotController)

func needsMigration(m *metadata.Image) bool {
	return m.MetadataVersion() != metadata.MetadataNone && m.MetadataVersion() < metadata.MetadataOldest
}

// awaitsMigration reports whether c must migrate before it executes a command. A draft keeps its version, so that the
// next start migrates it and logs the effects.
func (c *Controller) awaitsMigration() bool {
	_, isDraft := c.store.(*draftStore)
	return !isDraft && needsMigration(c.Image())
}

// ensureMigrated returns once the image needs no migration. The image must be current.
func (c *Controller) ensureMigrated(ctx context.Context, opts Options) error {
	for {
		imageChanged := c.Changed()
		l, leaderChanged := c.Leadership()
		if !c.awaitsMigration() {
			return nil
		}
		base := c.Image()
		earlier := c.findEarlierReleases(ctx, base, opts.Seeds)
		switch {
		case ctx.Err() != nil: // the probes may have been cut short
			return fmt.Errorf("migrate the metadata: %w", context.Cause(ctx))
		case !c.awaitsMigration():
			return nil
		case len(earlier) > 0:
			return fmt.Errorf("this release cannot join a running cluster at metadata version %d, and these nodes run an "+
				"earlier release: %s; put 0.4.0 on every node and run %s first, or stop all nodes and upgrade them "+
				"together (see docs/guides/upgrade.md)",
				base.MetadataVersion(), strings.Join(earlier, ", "), metadata.MetadataOldest.FinalizeCommand())
		case l.Local:
			err := c.commitMigration(ctx, base, opts.BeforeMigration)
			lostLeadership := errors.Is(err, ErrNotController) || errors.Is(err, ErrUnknownOutcome)
			if err != nil && !lostLeadership && !errors.Is(err, errStaleEntry) {
				return fmt.Errorf("migrate metadata version %d: %w", base.MetadataVersion(), err)
			}
		}
		if err := c.Ready(); errors.Is(err, ErrStopped) {
			return err
		}
		select {
		case <-imageChanged:
		case <-leaderChanged:
		case <-time.After(migrationRetryPause):
		case <-ctx.Done():
		}
	}
}

// findEarlierReleases returns the sorted IDs of the controllers and brokers that are running an earlier release. A node
// that does not respond within versionTimeout counts as down.
func (c *Controller) findEarlierReleases(ctx context.Context, m *metadata.Image, seeds []Member) (earlier []string) {
	if c.peers == nil {
		return nil
	}
	nodes := slices.Concat(seeds, c.group.Members())
	for _, n := range m.Nodes() {
		if !n.Removed {
			nodes = append(nodes, Member{ID: n.ID, Addr: n.PeerAddr})
		}
	}
	nodes = slices.DeleteFunc(nodes, func(n Member) bool { return n.Addr == "" })
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	var probes sync.WaitGroup
	var mu sync.Mutex
	for _, target := range OtherMembers(c.node, nodes) {
		probes.Go(func() {
			if c.peers.RunsEarlierRelease(ctx, target.ID, target.Addr, string(rpc.Control)) {
				mu.Lock()
				defer mu.Unlock()
				earlier = append(earlier, string(target.ID))
			}
		})
	}
	probes.Wait()
	slices.Sort(earlier)
	return earlier
}

// commitMigration logs the entry that migrates base. It reports the effects first, so that a crash cannot hide them.
func (c *Controller) commitMigration(ctx context.Context, base *metadata.Image, before func(*metadata.Image)) error {
	migrated, err := migrate(base)
	if err != nil {
		return err
	}
	entry, err := encodeEntry(base, migrated)
	if err != nil {
		return err
	}
	c.logMigration(base, migrated)
	if before != nil {
		before(migrated)
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	res, err := c.store.Propose(ctx, entry)
	if _, applied := res.(*metadata.Image); err == nil && !applied {
		return errStaleEntry
	}
	return err
}

// migrate returns m, which needs a migration, at metadata.MetadataOldest.
func migrate(m *metadata.Image) (*metadata.Image, error) {
	b := metadata.NewBuilder(m)
	if m.MetadataVersion() == metadata.MetadataV1 {
		if err := enableDeadLetterTopics(b); err != nil {
			return nil, err
		}
	}
	// The step from version 2 changes no resource, so the stricter rules of version 3 apply without exceptions. Queues
	// update their own logs when they load.
	b.SetMetadataVersion(metadata.MetadataV3)
	return b.Build(m.Version()), nil
}

// enableDeadLetterTopics keeps the dead-letter topics of queues working, which must opt in from version 2. It skips a
// Kafka group's topic, which always had to opt in.
func enableDeadLetterTopics(b *metadata.Builder) error {
	for _, tenant := range b.Current().Tenants() {
		for _, c := range slices.Collect(b.Current().GroupConfigs(tenant.Name)) {
			t := metadata.DisabledDeadLetterTopic(b.Current(), c.Tenant, c.Values[metadata.QueueDeadLetterTopic])
			if t == nil {
				continue
			}
			// This bypasses the size limit of putTopic, with which a tenant could prevent the upgrade.
			next := *t
			next.Overrides = map[string]string{}
			maps.Copy(next.Overrides, t.Overrides)
			next.Overrides[metadata.ConfigAcceptsDeadLetters] = "true"
			if err := b.PutTopic(&next); err != nil {
				return err
			}
		}
	}
	return nil
}

// logMigration names the topics that a migration changes, so that the operator can review the queues that write to
// them.
func (c *Controller) logMigration(from, to *metadata.Image) {
	var enabled []string
	metadata.Diff(from, to, func(_, t *metadata.Topic) { enabled = append(enabled, t.Tenant+"/"+t.FullName()) })
	slices.Sort(enabled)
	c.logger.Info("migrating the metadata", zap.Uint32("from_version", uint32(from.MetadataVersion())),
		zap.Uint32("to_version", uint32(to.MetadataVersion())), zap.Strings("enabled_dead_letter_topics", enabled))
}
