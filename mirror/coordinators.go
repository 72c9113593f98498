package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/metadata"
)

// checkCoordinators returns an error if a partition of the source's offsets topic has no leader. ListGroups omits the
// groups of such a partition without an error. resp describes all topics, because a request that named this one could
// create it, or be logged as denied.
func checkCoordinators(resp *kmsg.MetadataResponse) error {
	for _, t := range resp.Topics {
		if t.Topic == nil || *t.Topic != metadata.GroupsKafkaName {
			continue
		}
		for _, p := range t.Partitions {
			if !slices.ContainsFunc(resp.Brokers, func(b kmsg.MetadataResponseBroker) bool { return b.NodeID == p.Leader }) {
				return fmt.Errorf("%v has no leader", topicPartition{*t.Topic, p.Partition})
			}
		}
	}
	return nil
}

// failUnlistedGroups sets the error of each group without offsets whose coordinator has failed to list its groups. It
// may be a share group, which only the list would have revealed.
func failUnlistedGroups(ctx context.Context, c *client, found map[string]*sourceGroup, failed []kadm.ShardError) {
	var names []string
	for name, g := range found {
		if !g.listed && g.err == nil && len(g.offsets) == 0 {
			names = append(names, name)
		}
	}
	ctx, cancel := c.clock.WithTimeout(ctx, groupsTimeout)
	defer cancel()
	coordinators := kadm.NewClient(c.Client).FindGroupCoordinators(ctx, names...)
	for _, name := range names {
		found[name].err = coordinators[name].Err
		for _, f := range failed {
			if f.Broker.NodeID == coordinators[name].NodeID {
				found[name].err = f.Err
			}
		}
	}
}

// classifyMissingGroups decides whether the groups that snap lacks are absent from the source, or only unavailable.
// offline is the result of checkCoordinators.
func (snap *sourceSnapshot) classifyMissingGroups(m *metadata.Mirror, offline error) {
	snap.unlisted = cmp.Or(offline, snap.unlisted)
	allRead := true
	for name, g := range snap.groups {
		copied := snap.copied.groups[name]
		switch {
		case g.err == nil:
		case snap.unlisted != nil, errors.Is(g.err, kerr.GroupAuthorizationFailed): // it may have offsets
		case len(copied.Queues) > 0, !g.share && len(copied.Topics) > 0: // it had offsets earlier
		case snap.noneListed && errors.Is(g.err, kerr.CoordinatorNotAvailable):
			// A source that has never had a group may have no coordinator either.
			g.err, g.assumedEmpty = nil, true
		case g.share && !g.listed && !errors.Is(g.err, errMalformedOffsets):
			g.err, g.assumedEmpty = nil, true // the source may not have share groups at all
		}
		allRead = allRead && g.err == nil
	}
	// The list does not matter if it cannot add a selected group.
	allReadByName := allRead && len(m.Groups) > 0 && len(plainNames(m.Groups)) == len(m.Groups)
	if allReadByName || slices.Contains(m.ExcludeGroups, ".*") {
		snap.unlisted = nil
	}
}

// unlistedGroups describes why snap may lack groups whose names are unknown. It returns nil if the list was complete.
func (snap *sourceSnapshot) unlistedGroups() []string {
	if snap.unlisted == nil {
		return nil
	}
	return []string{fmt.Sprintf("groups that the source cannot list: %v (restore the source's broker, or name the "+
		"groups to copy in the mirror's --groups)", snap.unlisted)}
}
