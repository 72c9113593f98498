package groups

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
)

// TestGroupScripts runs the scripts in testdata. Each command is one step of a group's state machine, and its
// expected output is the responses and the resulting state.
func TestGroupScripts(t *testing.T) {
	testutil.RunScripts(t, "testdata", func(t *testing.T) func(testutil.Step) {
		s := &scriptRunner{t: t, now: scriptStart, ids: map[string]int{}, pendingCalls: map[int]string{}}
		s.limits = limits{
			minSession: 6 * time.Second, maxSession: 30 * time.Minute, initialRebalanceDelay: 3 * time.Second,
		}
		s.g = newGroup(Key{Tenant: "t", Group: "g"}, &s.limits)
		return func(step testutil.Step) {
			s.current = step
			s.step(step.Command, step.Words, step.Args)
		}
	})
}

var scriptStart = time.UnixMilli(1_000_000)

// scriptRunner executes script commands against one group.
type scriptRunner struct {
	t            *testing.T
	g            *group
	limits       limits
	now          time.Time
	ids          map[string]int // member IDs issued per client name
	calls        int            // joins and syncs sent
	pendingCalls map[int]string // calls without a response
	current      testutil.Step
	lines        int // output lines printed so far
}

func (s *scriptRunner) printf(format string, args ...any) {
	s.lines++
	s.current.Printf(format, args...)
}

func (s *scriptRunner) step(verb string, words []string, args map[string]string) {
	var fx effects
	switch verb {
	case "limits": // delay= size= bytes=
		s.limits.initialRebalanceDelay = durationArg(args, "delay", s.limits.initialRebalanceDelay)
		s.limits.maxSize = int(intArg(args, "size", int64(s.limits.maxSize)))
		s.limits.maxBytes = int(intArg(args, "bytes", int64(s.limits.maxBytes)))
		return
	case "join": // <name> id= instance= version= type= protocols= session= rebalance=
		s.join(words[0], args, &fx)
	case "sync": // <id> gen= instance= type= protocol= assign=<id>:<bytes>,...
		s.sync(words[0], args, &fx)
	case "heartbeat": // <id> gen= instance=
		err := s.g.heartbeat(s.now, words[0], args["instance"], s.generation(args))
		s.printf("%v", errcode.Of(err))
		return
	case "commit": // <id> gen= instance=
		id := words[0]
		if id == "standalone" {
			id = ""
		}
		err := s.g.checkCommit(s.now, id, args["instance"], s.generation(args))
		s.printf("%v", errcode.Of(err))
		return
	case "leave": // <id>[/<instance>] ...
		var list []LeavingMember
		for _, w := range words {
			id, instance, _ := strings.Cut(w, "/")
			list = append(list, LeavingMember{MemberID: id, InstanceID: instance})
		}
		for i, err := range s.g.leave(s.now, list, &fx) {
			s.printf("%s: %v", words[i], errcode.Of(err))
		}
	case "written": // gen= [lost]
		var err error
		if _, lost := args["lost"]; lost {
			err = ErrNotAvailable
		}
		s.g.onWritten(s.now, s.generation(args), err, &fx)
	case "advance": // <duration>
		s.advance(words[0])
	case "load": // reload the group from its record, as after a failover
		s.g = loadGroup(s.g.key, s.g.record(), &s.limits, s.now)
	case "abort":
		s.g.abort(ErrNotCoordinator, &fx)
	case "describe":
		s.describe()
		return
	case "record":
		s.record()
		return
	default:
		s.t.Fatalf("unknown step %q", verb)
	}
	s.finishStep(&fx)
	s.printState()
}

// generation returns the gen argument, which defaults to the group's current generation.
func (s *scriptRunner) generation(args map[string]string) int32 {
	return int32(intArg(args, "gen", int64(s.g.generation)))
}

func intArg(args map[string]string, name string, fallback int64) int64 {
	n, err := strconv.ParseInt(args[name], 10, 64)
	if err != nil {
		return fallback
	}
	return n
}

func durationArg(args map[string]string, name string, fallback time.Duration) time.Duration {
	d, err := time.ParseDuration(args[name])
	if err != nil {
		return fallback
	}
	return d
}

// join sends a join request from the named client. By default it supports only "range", with its name as the
// metadata.
func (s *scriptRunner) join(name string, args map[string]string, fx *effects) {
	r := &JoinRequest{
		Key: s.g.key, MemberID: args["id"], InstanceID: args["instance"], ClientID: name, ClientHost: "/127.0.0.1",
		SessionTimeout:   durationArg(args, "session", 10*time.Second),
		RebalanceTimeout: durationArg(args, "rebalance", time.Minute),
		ProtocolType:     "consumer", Protocols: []Protocol{{Name: "range", Metadata: []byte(name)}},
	}
	version := intArg(args, "version", 3)
	r.RequireMemberID, r.CanSkipAssignment = version >= 4, version >= 9
	if v, ok := args["type"]; ok {
		r.ProtocolType = v
	}
	if protocols, ok := args["protocols"]; ok {
		r.Protocols = nil
		for p := range strings.SplitSeq(protocols, ",") {
			n, metadata, _ := strings.Cut(p, ":")
			r.Protocols = append(r.Protocols, Protocol{Name: n, Metadata: []byte(metadata)})
		}
	}
	if n := intArg(args, "metadata", -1); n >= 0 {
		r.Protocols[0].Metadata = make([]byte, n)
	}
	if _, nameless := args["nameless"]; nameless {
		s.g.key.Group = ""
	}
	id := name
	if r.InstanceID != "" {
		id = r.InstanceID
	}
	call := s.beginCall("join of " + name)
	fresh := fmt.Sprintf("%s-%d", id, s.ids[id]+1)
	s.g.join(s.now, fresh, r, func(res *JoinResult) {
		s.endCall(call)
		s.printf("%s: %s", name, formatJoinResult(res))
	}, fx)
	if s.g.byID[fresh] != nil || s.g.pending[fresh] != nil {
		s.ids[id]++
	}
}

func formatJoinResult(res *JoinResult) string {
	if res.Err != nil {
		return fmt.Sprintf("join rejected: %v, id %q", errcode.Of(res.Err), res.MemberID)
	}
	text := fmt.Sprintf("joined as %s: generation %d, %s %s, leader %s", res.MemberID, res.Generation, res.ProtocolType,
		res.Protocol, res.Leader)
	if res.SkipAssignment {
		text += ", skip assignment"
	}
	if len(res.Members) > 0 {
		text += ", members"
	}
	for _, m := range res.Members {
		text += " " + m.MemberID
		if m.InstanceID != "" {
			text += "/" + m.InstanceID
		}
		text += "(" + strings.Trim(formatBytes(m.Metadata), `"`) + ")"
	}
	return text
}

func (s *scriptRunner) sync(id string, args map[string]string, fx *effects) {
	r := &SyncRequest{
		Key: s.g.key, MemberID: id, InstanceID: args["instance"], Generation: s.generation(args),
		ProtocolType: args["type"], Protocol: args["protocol"],
	}
	for part := range strings.SplitSeq(args["assign"], ",") {
		if to, bytes, ok := strings.Cut(part, ":"); ok {
			r.Assignments = append(r.Assignments, Assignment{MemberID: to, Bytes: []byte(bytes)})
		}
	}
	if n := intArg(args, "bytes", -1); n >= 0 {
		r.Assignments = append(r.Assignments, Assignment{MemberID: id, Bytes: make([]byte, n)})
	}
	call := s.beginCall("sync of " + id)
	s.g.sync(s.now, r, func(res *SyncResult) {
		s.endCall(call)
		if res.Err != nil {
			s.printf("%s: sync rejected: %v", id, errcode.Of(res.Err))
			return
		}
		s.printf("%s: %s %s, assigned %s", id, res.ProtocolType, res.Protocol, formatBytes(res.Assignment))
	}, fx)
}

// formatBytes quotes b, or returns only its length if it is long.
func formatBytes(b []byte) string {
	if len(b) > 20 {
		return fmt.Sprintf("%d bytes", len(b))
	}
	return strconv.Quote(string(b))
}

// beginCall registers a request that awaits a response, and returns its ID for endCall.
func (s *scriptRunner) beginCall(desc string) int {
	s.calls++
	s.pendingCalls[s.calls] = desc
	return s.calls
}

// endCall records the response to a request. A second response fails the test.
func (s *scriptRunner) endCall(call int) {
	if _, isOpen := s.pendingCalls[call]; !isOpen {
		s.t.Errorf("call %d got two responses", call)
	}
	delete(s.pendingCalls, call)
}

// finishStep delivers a step's responses and checks the group's invariants.
func (s *scriptRunner) finishStep(fx *effects) {
	s.t.Helper()
	deliver(fx)
	if fx.persist {
		s.printf("write generation %d", s.g.generation)
	}
	if broken := checkInvariants(s.g, s.now); broken != "" {
		s.t.Errorf("%v after the start: %s", s.now.Sub(scriptStart), broken)
	}
	waits := 0
	for _, m := range s.g.byID {
		if m.joinDone != nil {
			waits++
		}
		if m.syncDone != nil {
			waits++
		}
	}
	if waits != len(s.pendingCalls) {
		s.t.Errorf("%v after the start: %d members are waiting, but the pending calls are %v", s.now.Sub(scriptStart),
			waits, s.pendingCalls)
	}
}

// deliver calls the callbacks of the responses in fx.
func deliver(fx *effects) {
	for _, r := range fx.responses {
		if r.joinDone != nil {
			r.joinDone(r.join)
		}
		if r.syncDone != nil {
			r.syncDone(r.sync)
		}
	}
	fx.responses = nil
}

func (s *scriptRunner) printState() {
	text := fmt.Sprintf("%s, generation %d", s.g.stateName(), s.g.generation)
	if len(s.g.byID)+len(s.g.pending) > 0 {
		text += fmt.Sprintf(", %d members", len(s.g.byID))
	}
	if n := s.g.awaitingJoin; n > 0 {
		text += fmt.Sprintf(", %d joined", n)
	}
	if n := len(s.g.pending); n > 0 {
		text += fmt.Sprintf(", %d pending", n)
	}
	if n := s.g.unsynced; n > 0 {
		text += fmt.Sprintf(", %d to sync", n)
	}
	s.printf("%s", text)
}

// advance moves the clock forward, calling expire at each deadline.
func (s *scriptRunner) advance(by string) {
	d, err := time.ParseDuration(by)
	if err != nil {
		s.t.Fatal(err)
	}
	end := s.now.Add(d)
	for {
		at, ok := s.g.deadline()
		if !ok || at.After(end) {
			break
		}
		s.now = at
		before := s.lines
		var fx effects
		stage := s.g.state
		s.g.expire(s.now, &fx)
		s.finishStep(&fx)
		if s.lines != before || s.g.state != stage {
			s.printf("at %v", s.now.Sub(scriptStart))
		}
	}
	s.now = end
}

func (s *scriptRunner) describe() {
	d := s.g.describe()
	s.printf("%s, type %q, protocol %q", d.State, d.ProtocolType, d.Protocol)
	for _, m := range d.Members {
		s.printf("%s instance %q client %s%s: metadata %q assignment %q", m.MemberID, m.InstanceID, m.ClientID,
			m.ClientHost, m.Metadata, m.Assignment)
	}
}

// record prints the group's state as it would be stored in the log.
func (s *scriptRunner) record() {
	r := s.g.record()
	s.printf("generation %d, type %q, protocol %q, leader %q, changed %v after the start", r.Generation, r.ProtocolType,
		r.Protocol, r.Leader,
		time.UnixMilli(r.ChangedAt).Sub(scriptStart))
	for _, m := range r.Members {
		s.printf("%s instance %q client %s%s session %d rebalance %d: subscription %q assignment %q", m.ID,
			m.InstanceID, m.ClientID, m.ClientHost,
			m.SessionTimeoutMs, m.RebalanceTimeoutMs, m.Subscription, m.Assignment)
	}
}
