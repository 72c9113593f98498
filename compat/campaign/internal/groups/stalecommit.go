package groups

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

// staleCommit is an offset commit from a former member or an old generation. The campaign forges these, because real
// clients give up their partitions before they reconnect.
type staleCommit struct {
	sender     string
	group      string
	member     string
	instance   string
	generation int32
}

// staleCommits returns a commit for each departed member, and one per group with the previous generation. The groups
// must be stable.
func (g *runner) staleCommits() []staleCommit {
	var out []staleCommit
	add := func(m *groupMember, back int32, sender string) {
		id, generation := m.cl.GroupMetadata()
		if id == "" || generation-back <= 0 {
			return // no such generation existed
		}
		out = append(out, staleCommit{sender + m.o.name, m.state.group.name, id, m.o.instance, generation - back})
	}
	for _, m := range g.departed {
		add(m, 0, "former member ")
	}
	for _, group := range g.members {
		for _, m := range group {
			if m != nil {
				add(m, 1, "an old generation of ")
				break
			}
		}
	}
	return out
}

// checkCommitsRejected sends the commits and records a violation unless each is fenced.
func (g *runner) checkCommitsRejected(commits []staleCommit) error {
	c, err := raw.Dial(g.addr)
	if err != nil {
		return err
	}
	defer c.Close()
	for _, late := range commits {
		resp, err := c.Do(late.request())
		if err != nil {
			return fmt.Errorf("commit of %s: %w", late.sender, err)
		}
		response, ok := resp.(*kmsg.OffsetCommitResponse)
		if !ok || len(response.Topics) != 1 || len(response.Topics[0].Partitions) != 1 {
			return fmt.Errorf("commit of %s: unexpected response %+v", late.sender, resp)
		}
		switch err := kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode); {
		case errors.Is(err, kerr.UnknownMemberID), errors.Is(err, kerr.IllegalGeneration),
			errors.Is(err, kerr.FencedInstanceID),
			errors.Is(err, kerr.RebalanceInProgress):
			g.state.Totals.Stale++
		default:
			g.log.Failf("%s: commit of %s in generation %d returned %v, want a fencing error", late.group, late.sender,
				late.generation, err)
		}
	}
	return nil
}

func (l staleCommit) request() *kmsg.OffsetCommitRequest {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group, req.MemberID, req.Generation = 8, l.group, l.member, l.generation
	if l.instance != "" {
		req.InstanceID = &l.instance
	}
	p := kmsg.NewOffsetCommitRequestTopicPartition()
	t := kmsg.NewOffsetCommitRequestTopic()
	t.Topic, t.Partitions = groupsTopic, append(t.Partitions, p) // partition 0, offset 0
	req.Topics = append(req.Topics, t)
	return req
}
