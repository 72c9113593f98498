package streams

import (
	"strings"
	"time"
)

// creationRetry is the time between two attempts to create a group's internal topics.
const creationRetry = time.Second

// creation is the state of the attempts to create the internal topics. It is not stored.
type creation struct {
	running bool
	retryAt time.Time
	causes  []string // why the last attempt has failed
}

// BeginCreation returns the internal topics that are missing, if an attempt to create them is due. It must follow a
// successful heartbeat of a member that stays. The caller must not modify the topics, and must then call EndCreation.
func (g *Group) BeginCreation(now time.Time) []InternalTopic {
	c := &g.creation
	if len(g.layout.missing) == 0 || c.running || now.Before(c.retryAt) {
		return nil
	}
	c.running = true
	return g.layout.missing
}

// EndCreation ends an attempt. causes has a message for each topic that was not created.
func (g *Group) EndCreation(now time.Time, causes []string) {
	shown := append([]string(nil), causes[:min(len(causes), maxShown)]...)
	g.creation = creation{retryAt: now.Add(creationRetry), causes: shown}
	if len(causes) == 0 {
		g.assignmentChanged(now) // the next heartbeat finds the group ready
	}
}

// problem returns why l is not ready, with the causes of a failed creation.
func (g *Group) problem(l *layout) Status {
	s := l.problem
	if s.Code == MissingInternal && len(g.creation.causes) > 0 {
		s.Detail += "; they could not be created: " + strings.Join(g.creation.causes, "; ")
	}
	return s
}
