package share

import (
	"maps"
	"slices"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

var (
	errChanging      = errcode.New(errcode.CoordinatorLoading, "the group's offsets are being changed")
	errPartlyDeleted = errcode.New(errcode.InvalidRequest,
		"a deletion of the share group or its offsets was interrupted; repeat it before using the group")
)

// checkUsable returns an error while the group's queues are being changed or are partly deleted.
func (g *Group) checkUsable() error {
	switch {
	case g.changing:
		return errChanging
	case len(g.Deleting) > 0:
		return errPartlyDeleted
	}
	return nil
}

// BeginSeek marks topics as used by an empty group. Joins and other changes fail until EndChange.
func (g *Group) BeginSeek(env *roster.Env, topics []ids.TopicID) error {
	if err := g.checkUsable(); err != nil {
		return err
	}
	added := without(topics, func(id ids.TopicID) bool { return contains(g.Used, id) })
	if len(added) > 0 && !env.Fits(g.Bytes(), topicCost*len(added)) {
		return roster.ErrFull
	}
	g.addTopics(&g.Used, added)
	g.changing = true
	return nil
}

// BeginDeletion returns those of topics that an empty group uses, sorted. Other changes fail until EndChange, and
// joins fail until these topics are forgotten.
func (g *Group) BeginDeletion(topics []ids.TopicID) ([]ids.TopicID, error) {
	if g.changing {
		return nil, errChanging
	}
	topics = sorted(without(topics, func(id ids.TopicID) bool { return !contains(g.Used, id) }))
	g.addTopics(&g.Deleting, topics)
	g.changing = true
	return topics, nil
}

// EndChange ends a seek or a deletion, and forgets the sorted topics whose queues are all deleted.
func (g *Group) EndChange(deleted []ids.TopicID) {
	g.changing = false
	g.Forget(func(id ids.TopicID) bool { return contains(deleted, id) })
}

// Forget removes the topics on which the group no longer has queues.
func (g *Group) Forget(deleted func(ids.TopicID) bool) {
	if slices.ContainsFunc(g.Used, deleted) {
		g.Used, g.Deleting, g.headerChanged = without(g.Used, deleted), without(g.Deleting, deleted), true
		g.Counts = maps.Clone(g.Counts)
		maps.DeleteFunc(g.Counts, func(id ids.TopicID, _ int32) bool { return deleted(id) })
	}
}

// Unused reports whether the group has no members, no queues and no change in progress.
func (g *Group) Unused() bool { return g.members.Len() == 0 && len(g.Used) == 0 && !g.changing }

func (g *Group) addTopics(set *[]ids.TopicID, added []ids.TopicID) {
	if len(added) > 0 {
		*set, g.headerChanged = sorted(slices.Concat(*set, added)), true
	}
}

func sorted(topics []ids.TopicID) []ids.TopicID {
	slices.SortFunc(topics, ids.TopicID.Compare)
	return slices.Clone(slices.Compact(topics)) // the group keeps the result, so drop the unused capacity
}

func contains(set []ids.TopicID, id ids.TopicID) bool {
	_, found := slices.BinarySearchFunc(set, id, ids.TopicID.Compare)
	return found
}

func without(topics []ids.TopicID, omit func(ids.TopicID) bool) (rest []ids.TopicID) {
	for _, id := range topics {
		if !omit(id) {
			rest = append(rest, id)
		}
	}
	return rest
}
