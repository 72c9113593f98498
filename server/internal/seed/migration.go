package seed

import (
	"go.uber.org/zap"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/metadata"
)

// LogStricterRules warns of everything in m that behaves differently after the migration from metadata version 1 or 2.
// The migration cannot know who relies on the earlier behaviour, so it grants no exceptions, and the operator decides.
// See "After the migration" in docs/guides/upgrade.md.
func LogStricterRules(logger *zap.Logger, m *metadata.Image) {
	for _, t := range m.Tenants() {
		tenant := zap.String("tenant", t.Name)
		for _, i := range t.Issuers {
			if i.GroupsClaim != "" && len(access.GroupDenials(m, t.Name, i.URL)) > 0 {
				logger.Warn("after the migration, a token without the groups claim meets every DENY for a group of its "+
					"issuer; if the provider omits an empty list, repeat felixctl issuer add with --groups-optional",
					tenant, zap.String("issuer", i.URL))
			}
		}
		for c := range m.GroupConfigs(t.Name) {
			if topic := c.Values[metadata.ShareDeadLetterTopic]; topic != "" {
				logger.Warn("after the migration, a Kafka group's dead-letter topic applies to a queue only once a user "+
					"with Read on the group has polled it; for other workers, run felixctl queue set --dead-letter-topic",
					tenant, zap.String("group", c.Group), zap.String("dead_letter_topic", topic))
			}
		}
		// Nothing records which topics receive the header, so this can only count those that would obey it.
		topics := 0
		m.TopicsOf(t.Name, func(topic *metadata.Topic) bool {
			if topic.Durable && !topic.Internal {
				topics++
			}
			return true
		})
		if topics > 0 {
			logger.Warn("after the migration, an HTTP write that repeats an Idempotency-Key is not stored again; if a "+
				"sender reuses its keys, set felix.id.window.ms=0 on its topics", tenant, zap.Int("topics", topics))
		}
	}
}
