package groups

import (
	"go.uber.org/zap"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/groups/streams"
)

// maxLoggedBytes limits each text in a log entry that a client has chosen.
const maxLoggedBytes = 256

// event returns the event in which m has the given reason.
func (m *member) event(reason string) roster.Event {
	return roster.Event{Reason: reason, MemberID: m.id, ClientID: m.clientID, ClientHost: m.clientHost}
}

// logEvents logs the evictions and the rebalance of one step of a group.
func (c *Coordinator) logEvents(k Key, fx *effects) {
	c.metrics.memberTimeouts.Add(float64(len(fx.evictions)))
	for _, e := range fx.evictions {
		if e.Reason == streams.Disconnected {
			c.metrics.disconnects.Inc()
		}
		c.events.Info("removed a member from its group", eventFields(k, e)...)
	}
	if fx.rebalance.Reason != "" {
		fields := eventFields(k, fx.rebalance)
		if fx.clientReason != "" {
			fields = append(fields, clientText("client_reason", fx.clientReason))
		}
		c.events.Info("rebalancing a group", fields...)
	}
}

func eventFields(k Key, e roster.Event) []zap.Field {
	fields := []zap.Field{zap.String("tenant", k.Tenant), clientText("group", k.Group), zap.String("reason", e.Reason)}
	if e.MemberID != "" {
		fields = append(fields,
			clientText("member", e.MemberID), clientText("client_id", e.ClientID), zap.String("client_host", e.ClientHost))
	}
	return fields
}

func clientText(key, text string) zap.Field {
	return zap.String(key, text[:min(len(text), maxLoggedBytes)])
}
