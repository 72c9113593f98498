package access

import (
	"slices"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// DeadLetterAuthor returns the author to store when id makes a dead-letter setting. source is nil for the config of a
// Kafka group. The result is empty if id's permission to read cannot be checked later, because it comes from a
// provider's groups or from the token itself.
func DeadLetterAuthor(m *metadata.Image, id *auth.Identity, source *metadata.Topic) string {
	if !readsByOwnRules(m, id, source) {
		return ""
	}
	return encodeAuthor(m, id)
}

func readsByOwnRules(m *metadata.Image, id *auth.Identity, source *metadata.Topic) bool {
	if hasOnlyOwnRules(m, id) {
		return true
	}
	var uncached Authority
	own := uncached.grantsOf(m, unrestricted(id.Tenant, id.Principal)).From(id.Address)
	if source != nil {
		return own.AllowedTopic(auth.KafkaRead, source.Namespace, source.Name)
	}
	patterns := own.ReadableTopics()
	return slices.Contains(patterns, auth.Any) || !slices.ContainsFunc(id.Grants.ReadableTopics(), func(p string) bool {
		_, found := slices.BinarySearch(patterns, p)
		// A pattern that starts with "!" is a denial. An additional denial cannot let id read more topics.
		return !found && !strings.HasPrefix(p, "!")
	})
}

// DeadLetterTarget is like metadata.DeadLetterTargetOf, but also fails while the setting's author may read the
// dead-letter topic and not the source.
func (a *Authority) DeadLetterTarget(
	m *metadata.Image, source *metadata.Topic, group string,
) (metadata.DeadLetterTarget, error) {
	target, err := metadata.DeadLetterTargetOf(m, source, group)
	if err != nil || target.Author == "" {
		return target, err
	}
	principal, g := a.authorGrants(m, source.Tenant, target.Author)
	if g == nil {
		return target, nil // a deleted user reads nothing, whatever the ACLs for all users allow
	}
	if g.AllowedTopic(auth.KafkaRead, source.Namespace, source.Name) || !mayReceive(g, target.Topic) {
		return target, nil
	}
	remedy := "run " + metadata.SetDeadLetterTopicCommand(source, group, target.Topic)
	if metadata.QueueConfig(m, source, group).DeadLetterTopic() == "" {
		remedy = "set the group's " + metadata.ShareDeadLetterTopic + " again"
	}
	return metadata.DeadLetterTarget{}, errcode.Newf(errcode.UnauthorizedTopic,
		"%s set the dead-letter topic %s and may read it, but may no longer read %s; retention can delete the "+
			"waiting records; choose another topic, revoke the right to read this one or, to take the setting over "+
			"and let that user read the records, %s",
		principal, target.Topic.FullName(), source.FullName(), remedy)
}

// mayReceive reports whether g allows reading t's records, directly or as the jobs of a queue.
func mayReceive(g *auth.Grants, t *metadata.Topic) bool {
	return g.AllowedTopic(auth.KafkaRead, t.Namespace, t.Name) ||
		slices.ContainsFunc(g.Permissions(), func(p auth.Permission) bool {
			return p.Action == auth.GroupConsume && g.AllowedGroup(p.Action, t.Tenant, t.Namespace, t.Name, p.Object.Leaf)
		})
}
