package mirror

import (
	"context"
	"reflect"
	"slices"

	"github.com/felixlog/felix/metadata"
)

// storeReservations makes metadata.Mirror.Reserved equal to the topics that d awaits. before is the mirror in the image
// from which d was made. The name of a copy that has been deleted since then is not in it, and so stays reserved.
func (t *tracker) storeReservations(ctx context.Context, before *metadata.Mirror, d *discovery) error {
	if before == nil {
		return nil // it has been deleted
	}
	awaited := slices.Sorted(slices.Values(d.awaited))
	awaited = awaited[:min(len(awaited), metadata.MaxReservedTopics)]
	// A topic that this round has created has lost its reservation already, and may have been deleted again.
	var created []string
	for _, topic := range d.topics {
		if topic.local == nil {
			created = append(created, topic.name)
		}
	}
	cmd := metadata.SyncMirror{
		Name: before.Name, ClusterID: before.ClusterID,
		Reserve: subtract(awaited, before.Reserved), Release: subtract(subtract(before.Reserved, awaited), created),
	}
	if len(cmd.Reserve)+len(cmd.Release) == 0 {
		return nil
	}
	return t.opts.propose(ctx, cmd)
}

// subtract returns the names that are not in the sorted list.
func subtract(names, sorted []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, found := slices.BinarySearch(sorted, name)
		return found
	})
}

// equalIgnoringReservations reports whether a mirror's tasks can keep running after it has changed from a to b.
func equalIgnoringReservations(a, b *metadata.Mirror) bool {
	if a == b {
		return true
	}
	other := *b
	other.Reserved = a.Reserved
	return reflect.DeepEqual(a, &other)
}
