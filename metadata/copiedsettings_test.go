package metadata

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// standby has the copies "jobs" and "failed" of the mirror "m", the copy "foreign" of "other", and the topic "local".
type standby struct {
	testing.TB
	*Builder
}

var jobsID = ids.TopicID{1}

func newStandby(t testing.TB) standby {
	s := standby{t, NewBuilder(NewImage(nil))}
	s.PutMirror(&Mirror{Name: "m", Tenant: "t", ExcludeGroups: []string{"excluded"}})
	s.PutMirror(&Mirror{Name: "other", Tenant: "t"})
	for i, name := range []string{"jobs", "failed", "foreign", "local"} {
		topic := &Topic{ID: ids.TopicID{byte(i + 1)}, Tenant: "t", Namespace: "n", Name: name}
		if mirror := []string{"m", "m", "other", ""}[i]; mirror != "" {
			topic.Mirror = &MirroredTopic{Name: mirror}
		}
		s.ReplaceTopic(nil, topic)
	}
	return s
}

// copyFrom stores the result of in, and returns its omissions.
func (s standby) copyFrom(mirror string, in SourceSettings) (*GroupConfig, string) {
	c, omitted, err := in.Resolve(s.Current(), s.Current().Mirror(mirror))
	if err != nil {
		return nil, err.Error()
	}
	if c != nil {
		s.PutGroupConfig(c)
	}
	return c, strings.Join(omitted, "; ")
}

func (s standby) set(topic ids.TopicID, name, value string) error {
	c, err := SetGroupConfig{
		Tenant: "t", Group: "g", Topic: topic, Changes: []kafkaconfig.ConfigChange{{Name: name, Value: value}},
		Grant: DeadLetterGrant{Topic: value, Sources: []string{"*"}, Author: "someone"},
	}.Resolve(s.Current())
	if err == nil {
		s.PutGroupConfig(c)
	}
	return err
}

func (s standby) expectSet(topic ids.TopicID, name, value string, allowed bool) {
	s.Helper()
	if err := s.set(topic, name, value); allowed != (err == nil) || !allowed && errcode.Of(err) != errcode.PolicyViolation {
		s.Errorf("setting %s to %s got %v, want success %t", name, value, err, allowed)
	}
}

func (s standby) stop(id ids.TopicID) {
	old := s.Current().TopicByID(id)
	next := *old
	next.Mirror = &MirroredTopic{Name: "m", State: MirrorStopped}
	s.ReplaceTopic(old, &next)
}

func TestCopiedSettingsChangeOnlyOnTheSource(t *testing.T) {
	s, group := newStandby(t), ids.TopicID{}
	s.expectSet(jobsID, QueueMaxInFlight, "3", true)
	s.expectSet(jobsID, QueueDeadLetterTopic, "n.local", true)
	s.expectSet(group, ShareMaxRecordLocks, "3", true)
	queue, _ := s.copyFrom("m", SourceSettings{Topic: jobsID, Group: "g", Values: map[string]string{QueueOrder: "key"}})
	want := map[string]string{QueueOrder: "key", QueueDeadLetterTopic: "n.local"}
	if !maps.Equal(queue.ValuesForMirror(), want) || queue.Values[deadLetterAuthor] == "" {
		t.Errorf("the queue has %v, want %v and its author", queue.Values, want)
	}
	c, _ := s.copyFrom("m", SourceSettings{Group: "g", Values: map[string]string{ShareDeliveryLimit: "7"}})
	if got := c.QueueSettings(); got != (QueueSettings{MaxAttempts: 7, MaxInFlight: 3}) {
		t.Errorf("the group has %+v", got)
	}
	s.expectSet(jobsID, QueueOrder, "key", true)
	s.expectSet(jobsID, QueueOrder, "none", false)
	s.expectSet(jobsID, QueueMaxInFlight, "3", false)
	s.expectSet(group, ShareMaxRecordLocks, "4", true)
	s.stop(jobsID)
	s.expectSet(jobsID, QueueOrder, "none", true)
	s.expectSet(group, ShareDeliveryLimit, "8", false)
	s.stop(ids.TopicID{2})
	s.expectSet(group, ShareDeliveryLimit, "8", true)
}

func TestQueueThatTheSourceNoLongerHasLosesItsCopiedSettings(t *testing.T) {
	s := newStandby(t)
	s.copyFrom("m", SourceSettings{Topic: jobsID, Group: "g", Values: map[string]string{QueueDeadLetterTopic: "n.failed"}})
	if c, _ := s.copyFrom("m", SourceSettings{Topic: jobsID, Group: "g", Absent: true}); c.IsSet() {
		t.Errorf("the queue has %v", c.Values)
	}
}

func TestSourceChangesOnlyWhatItsMirrorCopies(t *testing.T) {
	s := newStandby(t)
	s.stop(ids.TopicID{2})
	s.copyFrom("other", SourceSettings{Group: "taken", Values: map[string]string{ShareDeliveryLimit: "1"}})
	for _, in := range []SourceSettings{
		{Topic: jobsID, Group: "excluded"},
		{Topic: ids.TopicID{2}, Group: "g"},
		{Topic: ids.TopicID{3}, Group: "g"},
		{Topic: ids.TopicID{4}, Group: "g"},
		{Group: "taken"},
	} {
		if c, _ := s.copyFrom("m", in); c != nil {
			t.Errorf("%+v was stored", in)
		}
	}
}

func TestSourceCannotSendDeadLettersFromOrToOtherTopics(t *testing.T) {
	all := []string{"n.jobs", "n.foreign", "n.local", "*"}
	for target, copied := range map[string]bool{"n.failed": true, "n.foreign": false, "n.local": false, "n.none": false} {
		for topic, key := range map[ids.TopicID]string{jobsID: QueueDeadLetterTopic, {}: ShareDeadLetterTopic} {
			s := newStandby(t)
			c, omitted := s.copyFrom("m", SourceSettings{Topic: topic, Group: "g", DeadLetterTopics: all, Values: map[string]string{
				key: target, deadLetterAuthor: "forged", deadLetterSources: "*",
			}})
			if (c.DeadLetterTopic() != "") != copied || strings.Contains(omitted, target) == copied {
				t.Errorf("%s=%s: got %v, without %s", key, target, c.Values, omitted)
			}
			if sources := c.Values[deadLetterSources]; c.Values[deadLetterAuthor] != "" || sources != "" && sources != "n.jobs" {
				t.Errorf("%s=%s: got the grant in %v", key, target, c.Values)
			}
		}
	}
}

func TestCopiedGroupConfigsKeepNoPartOfALocalGrant(t *testing.T) {
	s, group := newStandby(t), ids.TopicID{}
	s.expectSet(group, ShareDeadLetterTopic, "n.local", true)
	in := SourceSettings{Group: "g", Values: map[string]string{ShareDeadLetterTopic: "n.failed", ShareDeadLetterCopy: "true"}}
	if c, omitted := s.copyFrom("m", in); c.DeadLetterTopic() != "n.local" || c.Values[ShareDeadLetterCopy] != "" {
		t.Errorf("configs that apply to no topic gave %v, without %s", c.Values, omitted)
	}
	local := s.Current().GroupConfig("t", "g")
	local.Values[ShareDeadLetterCopy] = "true"
	in.Values = map[string]string{ShareDeadLetterTopic: "n.failed", GroupOrder: "key"}
	in.DeadLetterTopics, in.OrderTopics = []string{"n.jobs"}, []string{"n.failed", "n.local"}
	c, _ := s.copyFrom("m", in)
	delete(c.Values, copiedSettings)
	want := map[string]string{
		ShareDeadLetterTopic: "n.failed", deadLetterSources: "n.jobs", GroupOrder: "key", orderSources: "n.failed",
	}
	if !maps.Equal(c.Values, want) {
		t.Errorf("got %v, want %v", c.Values, want)
	}
}

func TestGroupLosesItsGrantsWithItsCopiedConfigs(t *testing.T) {
	s, jobs := newStandby(t), []string{"n.jobs"}
	values := map[string]string{GroupOrder: "key", ShareDeadLetterTopic: "n.failed"}
	for _, topics := range [][]string{nil, slices.Repeat(jobs, maxDeadLetterSourcesBytes)} {
		s.copyFrom("m", SourceSettings{Group: "g", Values: values, OrderTopics: jobs, DeadLetterTopics: jobs})
		c, omitted := s.copyFrom("m", SourceSettings{Group: "g", Values: values, OrderTopics: topics, DeadLetterTopics: topics})
		if c.IsSet() || !strings.Contains(omitted, GroupOrder) {
			t.Errorf("with %d topics, got %v without %s", len(topics), c.Values, omitted)
		}
	}
	values = map[string]string{ShareDeadLetterCopy: "true"}
	if c, omitted := s.copyFrom("m", SourceSettings{Group: "g", Values: values}); c.IsSet() || omitted != "" {
		t.Errorf("without a dead-letter topic, got %v without %s", c.Values, omitted)
	}
}

func TestConfigsBecomeLocalOnceTheirMirrorHasEnded(t *testing.T) {
	s, group := newStandby(t), ids.TopicID{}
	s.copyFrom("m", SourceSettings{Group: "g", Values: map[string]string{ShareDeliveryLimit: "7"}})
	s.PutMirror(&Mirror{Name: "m", Tenant: "another"})
	s.ReplaceTopic(nil, &Topic{ID: ids.TopicID{9}, Tenant: "another", Name: "jobs", Mirror: &MirroredTopic{Name: "m"}})
	copied := s.Current().GroupConfig("t", "g")
	s.expectSet(group, ShareDeliveryLimit, "8", true)
	if mirror, _ := s.Current().GroupConfig("t", "g").CopiedBy(); mirror != "" {
		t.Errorf("a later mirror with the name %s would delete the local value", mirror)
	}
	s.PutGroupConfig(copied)
	if c, _ := s.copyFrom("other", SourceSettings{Group: "g"}); c.Values[ShareDeliveryLimit] != "7" {
		t.Errorf("another mirror has left %v", c.Values)
	}
}

func FuzzSourceSettings(f *testing.F) {
	f.Add(QueueMaxAttempts, "3", true)
	f.Add(GroupOrder, "key", false)
	f.Add(copiedSettings, "other order", true)
	f.Fuzz(func(t *testing.T, name, value string, isQueue bool) {
		in := SourceSettings{Group: "g", Values: map[string]string{name: value}, OrderTopics: []string{"n.jobs"}}
		if isQueue {
			in.Topic = jobsID
		}
		c, _ := newStandby(t).copyFrom("m", in)
		if c == nil {
			return
		}
		if mirror, _ := c.CopiedBy(); c.IsSet() && mirror != "m" || c.Values[deadLetterAuthor] != "" {
			t.Errorf("got %v", c.Values)
		}
	})
}
