package raw_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Error codes that the group helpers handle.
const (
	coordinatorLoading      int16 = 14
	coordinatorNotAvailable int16 = 15
	notCoordinator          int16 = 16
	memberIDRequired        int16 = 79
)

// blockedWait is how long staysBlocked waits to confirm that no response arrives. It can be short because tests also
// detect a premature response by its contents.
const blockedWait = 100 * time.Millisecond

// member simulates a member of a classic consumer group. Each member has its own connection because JoinGroup and
// SyncGroup block it.
type member struct {
	*client
	group, id  string
	instance   *string
	generation int32 // from the last JoinGroup response
	leader     bool  // from the last JoinGroup response
	version    int16 // JoinGroup version to send
	// Session and rebalance timeouts. The defaults are long enough not to expire during a test.
	session, rebalance time.Duration
	protocolType       string
	protocols          []kmsg.JoinGroupRequestProtocol

	inFlight chan asyncResult // result of the request in flight; nil if none
}

// asyncResult is the response or error for a request sent by sendAsync.
type asyncResult struct {
	resp kmsg.Response
	err  error
}

// newGroup returns an unused group ID after waiting for its coordinator to be ready.
func newGroup(t *testing.T) string { return newGroupAt(t, dial(t)) }

// newGroupAt is like newGroup for the server that c is connected to.
func newGroupAt(t *testing.T, c *client) string {
	t.Helper()
	group := strings.Replace(uniqueName(t), "raw.", "g-", 1)
	c.awaitCoordinator(group)
	return group
}

// awaitCoordinator polls until the group's coordinator is ready. It returns the distinct error codes seen while
// waiting.
func (c *client) awaitCoordinator(group string) []int16 {
	c.t.Helper()
	var seen []int16
	note := func(code int16) bool {
		if code != 0 && !slices.Contains(seen, code) {
			seen = append(seen, code)
		}
		return !slices.Contains([]int16{coordinatorLoading, coordinatorNotAvailable, notCoordinator}, code)
	}
	await(c.t, "a coordinator of "+group, func() bool {
		found := c.findCoordinator(group)
		if found.ErrorCode != 0 && note(found.ErrorCode) {
			c.t.Fatalf("coordinator of %s: %s %s", group, codeName(found.ErrorCode), stringOrNull(found.ErrorMessage))
		}
		if found.ErrorCode != 0 {
			return false
		}
		// Use DescribeGroups because Kafka's Heartbeat succeeds while the coordinator is still loading.
		return note(c.describeGroup(group).ErrorCode)
	})
	return seen
}

// findCoordinator sends FindCoordinator v4 for a group.
func (c *client) findCoordinator(group string) kmsg.FindCoordinatorResponseCoordinator {
	c.t.Helper()
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorKeys = 4, []string{group}
	return do[*kmsg.FindCoordinatorResponse](c, req).Coordinators[0]
}

// newMember returns a dynamic member that supports the "range" protocol and has not joined yet.
func newMember(t *testing.T, group string) *member { return newMemberOn(dial(t), group) }

func newMemberOn(c *client, group string) *member {
	m := &member{
		client: c, group: group, generation: -1, version: 9, session: 30 * time.Second, rebalance: 30 * time.Second,
		protocolType: "consumer",
	}
	m.setProtocols("range", string(subscription()))
	return m
}

// setProtocols sets the protocols that the member sends in JoinGroup, from alternating names and metadata.
func (m *member) setProtocols(namesAndMetadata ...string) {
	m.protocols = nil
	for pair := range slices.Chunk(namesAndMetadata, 2) {
		p := kmsg.NewJoinGroupRequestProtocol()
		p.Name, p.Metadata = pair[0], []byte(pair[1])
		m.protocols = append(m.protocols, p)
	}
}

// subscription returns encoded consumer protocol metadata that subscribes to topics.
func subscription(topics ...string) []byte {
	s := kmsg.NewConsumerMemberMetadata()
	s.Version, s.Topics, s.Generation = 1, topics, -1
	return s.AppendTo(nil)
}

// withInstanceID makes m a static member (KIP-345) and returns it.
func (m *member) withInstanceID(instance string) *member {
	m.instance = &instance
	return m
}

func (m *member) joinRequest() *kmsg.JoinGroupRequest {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.MemberID, req.InstanceID = m.version, m.group, m.id, m.instance
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = int32(m.session.Milliseconds()),
		int32(m.rebalance.Milliseconds())
	req.ProtocolType, req.Protocols = m.protocolType, m.protocols
	return req
}

// sendAsync sends req and reads the response in the background. The connection must not be used until awaitResponse
// returns.
func (m *member) sendAsync(req kmsg.Request) {
	m.t.Helper()
	if m.inFlight != nil {
		m.t.Fatalf("%s sent while another request is in flight", kmsg.NameForKey(req.Key()))
	}
	correlation, err := m.Send(req)
	if err != nil {
		m.t.Fatal(err)
	}
	inFlight := make(chan asyncResult, 1)
	m.inFlight = inFlight
	go func() { // exits on a response or a connection error
		resp, err := m.Receive(req, correlation)
		inFlight <- asyncResult{resp, err}
	}()
}

// awaitResponse returns the response to the request sent by sendAsync.
func (m *member) awaitResponse() kmsg.Response {
	m.t.Helper()
	a := <-m.inFlight
	m.inFlight = nil
	if a.err != nil {
		m.t.Fatal(a.err)
	}
	return a.resp
}

// hasResponse reports whether the response to the request sent by sendAsync has arrived.
func (m *member) hasResponse() bool { return len(m.inFlight) == 1 }

// staysBlocked reports whether the request in flight still has no response after blockedWait.
func (m *member) staysBlocked() bool {
	quiet := time.NewTimer(blockedWait)
	defer quiet.Stop()
	select {
	case a := <-m.inFlight:
		m.inFlight <- a // put it back for awaitResponse
		return false
	case <-quiet.C:
		return true
	}
}

// requestMemberID sends a dynamic member's first JoinGroup (v4+) and stores the ID returned with MEMBER_ID_REQUIRED.
func (m *member) requestMemberID() *member {
	m.t.Helper()
	resp := do[*kmsg.JoinGroupResponse](m.client, m.joinRequest())
	if resp.ErrorCode != memberIDRequired || resp.MemberID == "" {
		m.t.Fatalf("join v%d without a member id: %s, member id %q", m.version, codeName(resp.ErrorCode), resp.MemberID)
	}
	m.id = resp.MemberID
	return m
}

// beginJoin sends JoinGroup without waiting for the response. It first requests a member ID if one is required.
func (m *member) beginJoin() {
	m.t.Helper()
	if m.id == "" && m.instance == nil && m.version >= 4 {
		m.requestMemberID()
	}
	m.sendAsync(m.joinRequest())
}

// endJoin waits for the response to beginJoin. On success it stores the member ID, generation and leadership.
func (m *member) endJoin() *kmsg.JoinGroupResponse {
	m.t.Helper()
	resp := m.awaitResponse().(*kmsg.JoinGroupResponse)
	if resp.ErrorCode == 0 {
		m.id, m.generation, m.leader = resp.MemberID, resp.Generation, resp.LeaderID == resp.MemberID
	}
	return resp
}

func (m *member) join() *kmsg.JoinGroupResponse {
	m.t.Helper()
	m.beginJoin()
	return m.endJoin()
}

// mustJoin joins the group and fails the test on error.
func (m *member) mustJoin() *kmsg.JoinGroupResponse {
	m.t.Helper()
	resp := m.join()
	m.noError("join", resp.ErrorCode)
	return resp
}

func (m *member) noError(what string, code int16) {
	m.t.Helper()
	if code != 0 {
		m.t.Fatalf("%s by %s: %s", what, m.id, codeName(code))
	}
}

// syncRequest builds a SyncGroup v5 request. assignments is keyed by member ID and is nil for followers.
func (m *member) syncRequest(assignments map[string]string) *kmsg.SyncGroupRequest {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Version, req.Group, req.Generation, req.MemberID, req.InstanceID = 5, m.group, m.generation, m.id, m.instance
	req.ProtocolType, req.Protocol = &m.protocolType, &m.protocols[0].Name
	for id, part := range assignments {
		a := kmsg.NewSyncGroupRequestGroupAssignment()
		a.MemberID, a.MemberAssignment = id, []byte(part)
		req.GroupAssignment = append(req.GroupAssignment, a)
	}
	return req
}

func (m *member) beginSync(assignments map[string]string) {
	m.t.Helper()
	m.sendAsync(m.syncRequest(assignments))
}

func (m *member) endSync() *kmsg.SyncGroupResponse {
	m.t.Helper()
	return m.awaitResponse().(*kmsg.SyncGroupResponse)
}

func (m *member) sync(assignments map[string]string) *kmsg.SyncGroupResponse {
	m.t.Helper()
	m.beginSync(assignments)
	return m.endSync()
}

// heartbeatOn sends m's heartbeat on connection c and returns the error code.
func (m *member) heartbeatOn(c *client) int16 {
	c.t.Helper()
	return c.heartbeat(m.group, m.id, m.instance, m.generation)
}

// heartbeat sends Heartbeat v4 and returns the error code.
func (c *client) heartbeat(group, id string, instance *string, generation int32) int16 {
	c.t.Helper()
	req := kmsg.NewPtrHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.InstanceID, req.Generation = 4, group, id, instance, generation
	return do[*kmsg.HeartbeatResponse](c, req).ErrorCode
}

// leave sends LeaveGroup v5 for the given member IDs. "instance:x" selects the static member with instance ID x.
func (c *client) leave(group string, ids ...string) *kmsg.LeaveGroupResponse {
	c.t.Helper()
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Version, req.Group = 5, group
	for _, id := range ids {
		rm := kmsg.NewLeaveGroupRequestMember()
		rm.MemberID = id
		if instance, ok := strings.CutPrefix(id, "instance:"); ok {
			rm.MemberID, rm.InstanceID = "", &instance
		}
		req.Members = append(req.Members, rm)
	}
	return do[*kmsg.LeaveGroupResponse](c, req)
}

// formatLeave formats the top-level and per-member error codes of a LeaveGroup response.
func formatLeave(resp *kmsg.LeaveGroupResponse) string {
	codes := make([]int16, len(resp.Members))
	for i, m := range resp.Members {
		codes[i] = m.ErrorCode
	}
	return fmt.Sprintf("%s [%s]", codeName(resp.ErrorCode), codeNames(codes...))
}

// describeGroup sends DescribeGroups v5 for one group.
func (c *client) describeGroup(group string) kmsg.DescribeGroupsResponseGroup {
	c.t.Helper()
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Version, req.Groups = 5, []string{group}
	return do[*kmsg.DescribeGroupsResponse](c, req).Groups[0]
}

// awaitState waits until the group has the given state and member count.
func (c *client) awaitState(group, state string, members int) {
	c.t.Helper()
	await(c.t, fmt.Sprintf("%s to be %s with %d members", group, state, members), func() bool {
		d := c.describeGroup(group)
		return d.State == state && len(d.Members) == members
	})
}

// newStableGroup creates a Stable group of n members. The first is the leader, and member i is assigned "part i".
func newStableGroup(t *testing.T, n int, configure func(i int, m *member)) []*member {
	t.Helper()
	return joinAndSyncMembers(t, newGroup(t), n, configure)
}

func joinAndSyncMembers(t *testing.T, group string, n int, configure func(i int, m *member)) []*member {
	t.Helper()
	members := joinMembers(t, group, n, configure)
	syncAll(members)
	return members
}

// joinMembers joins n new members to group and leaves it in CompletingRebalance. Followers obtain their IDs first and
// the leader rejoins last, so all end up in the same generation regardless of timing.
func joinMembers(t *testing.T, group string, n int, configure func(i int, m *member)) []*member {
	t.Helper()
	members := make([]*member, n)
	for i := range members {
		members[i] = newMember(t, group)
		if configure != nil {
			configure(i, members[i])
		}
	}
	members[0].mustJoin()
	if n == 1 {
		return members
	}
	for _, m := range members[1:] {
		if m.instance == nil && m.version >= 4 {
			m.requestMemberID()
		}
	}
	for _, m := range members[1:] {
		m.beginJoin()
	}
	dial(t).awaitState(group, "PreparingRebalance", n)
	rejoinAll(members)
	return members
}

// rejoinAll completes a JoinGroup for every member, reusing any already in flight. It checks that all share one
// generation and one leader.
func rejoinAll(members []*member) {
	members[0].t.Helper()
	for _, m := range members {
		if m.inFlight == nil {
			m.beginJoin()
		}
	}
	leaders := 0
	for _, m := range members {
		m.noError("join", m.endJoin().ErrorCode)
		if m.leader {
			leaders++
		}
		if m.generation != members[0].generation {
			m.t.Fatalf("generations %d and %d", m.generation, members[0].generation)
		}
	}
	if leaders != 1 {
		members[0].t.Fatalf("%d leaders", leaders)
	}
}

// syncAll completes a SyncGroup for every member. The leader assigns "part i" to member i.
func syncAll(members []*member) {
	members[0].t.Helper()
	assignments := map[string]string{}
	for i, m := range members {
		assignments[m.id] = fmt.Sprintf("part %d", i)
	}
	for _, m := range members {
		if m.leader {
			m.beginSync(assignments)
		} else {
			m.beginSync(nil)
		}
	}
	for i, m := range members {
		resp := m.endSync()
		m.noError("sync", resp.ErrorCode)
		if want := fmt.Sprintf("part %d", i); string(resp.MemberAssignment) != want {
			m.t.Fatalf("member %d was assigned %q", i, resp.MemberAssignment)
		}
	}
}

// awaitWithKeepalive waits up to 20 s for done to return true and returns the elapsed time. It calls f immediately
// and then every 500 ms, so that the caller can keep group sessions alive.
func awaitWithKeepalive(t *testing.T, what string, done func() bool, f func()) time.Duration {
	t.Helper()
	const limit = 20 * time.Second
	begin := time.Now()
	keepalive, poll := time.NewTicker(500*time.Millisecond), time.NewTicker(10*time.Millisecond)
	defer keepalive.Stop()
	defer poll.Stop()
	for f(); !done(); {
		if time.Since(begin) > limit {
			t.Fatalf("timed out after %v waiting for %s", limit, what)
		}
		select {
		case <-keepalive.C:
			f()
		case <-poll.C:
		}
	}
	return time.Since(begin)
}
