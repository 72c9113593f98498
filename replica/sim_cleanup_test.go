package replica

import (
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// simPolicy limits record logs according to their topic in img, and compacts queue logs.
func simPolicy(img *metadata.Image, id ids.ShardID) log.Config {
	c := log.Config{SegmentBytes: 1000, IndexIntervalBytes: 300, RetentionBytes: 3000, RetentionAge: -1}
	if id.Kind == ids.QueueLog {
		c.Compact, c.DeleteRetention = true, time.Second
		return c
	}
	c.Delete = true
	if t := img.TopicByID(id.Topic); t.Overrides["retention.ms"] != "" {
		c.RetentionBytes, c.RetentionAge = -1, time.Duration(t.Config.RetentionMs)*time.Millisecond
	}
	return c
}

// localConfig returns the config with which p opens a log. On some nodes, it would remove nearly everything.
func (p *simProcess) localConfig(id ids.ShardID) log.Config {
	c := simPolicy(p.manager.image.Load(), id)
	if p.broker%2 == 0 {
		c.Delete, c.Compact, c.RetentionBytes, c.RetentionAge = true, true, 1, 0
	}
	return c
}

func (p *simProcess) wallClock() time.Time { return p.sim.clock().Add(p.wallOffset) }

// disturbCleanup steps a wall clock or changes a retention limit.
func (s *simulation) disturbCleanup() {
	if s.chance(50) {
		pick(s, s.nodes).process.wallOffset = pick(s, []time.Duration{0, time.Hour, -time.Hour})
	} else {
		pick(s, s.models).setRetention(pick(s, []string{"", "", "-1", "5000"}))
	}
}

// setRetention sets retention.ms. If ms is empty, it restores the size limit.
func (m *logModel) setRetention(ms string) {
	change := kafkaconfig.ConfigChange{Name: "retention.ms", Value: ms}
	if ms == "" {
		change.Op = kafkaconfig.ConfigDelete
	}
	m.sim.must(m.sim.execute(metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
		Topic: metadata.TopicRef{ID: m.id.Topic}, Changes: []kafkaconfig.ConfigChange{change},
	}}}).Items[0].Err)
}

// startCleanup plans a cleanup, and issues it after reading the metadata from the controller.
func (p *simProcess) startCleanup(m *logModel) {
	s, r := p.sim, p.replica(m.id)
	if r == nil {
		return
	}
	planned := simPolicy(p.manager.image.Load(), m.id)
	plan, ok := r.PlanCleanup(planned, s.clock())
	if !ok {
		return
	}
	s.transmit(p, nil, func() {
		img := s.image
		s.transmit(nil, p, func() {
			p.applyImage(img)
			applied := p.manager.image.Load()
			policy := simPolicy(applied, m.id)
			if applied.TopicByID(m.id.Topic).Partitions[0].Leader == p.broker && policy == planned {
				s.countIf(plan.permit.Start > m.deletable, "retention")
				m.deletable = max(m.deletable, plan.permit.Start)
			}
			_ = plan.Issue(policy) // the disk may be full
		})
	})
}

// checkStart checks that p has deleted only what a leader was entitled to delete.
func (m *logModel) checkStart(p *simProcess, r *Replica) {
	m.require(max(r.wantStart, r.log.Bounds().Start) <= m.deletable, p,
		"OnlyLeaderDeletes: records were deleted without a confirmed leader's decision")
}
