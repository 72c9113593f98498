package server

import (
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"net"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

const userSecret = "correct-horse"

// securedNode is a node with a SASL listener, the tenants default and other, and the topic orders in the first.
type securedNode struct {
	*Node
	t      testing.TB
	logs   *observer.ObservedLogs
	orders ids.TopicID
}

func startSecuredNode(t testing.TB, environ ...string) *securedNode {
	t.Helper()
	environ = append(environ, "FELIX_KAFKA_TLS=false", "FELIX_KAFKA_SASL_PLAIN_USERS=default:"+userSecret+",other:x",
		"FELIX_KAFKA_AUTO_CREATE_TOPICS=false", "FELIX_KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0")
	core, logs := observer.New(zap.InfoLevel)
	n, err := openNode(t.Context(), loadTestConfig(t, t.TempDir(), environ...).Config,
		nodeOptions{Logger: zap.New(core), StartTime: time.Now()})
	s := &securedNode{Node: n, t: t, logs: logs}
	s.check(err)
	t.Cleanup(func() { s.check(n.Close(context.WithoutCancel(t.Context()))) })
	s.login("default").want(s.request(kmsg.CreateTopics, 5), 0)
	s.orders = n.controller.Image().Topic("default", "default", "orders").ID
	return s
}

func (s *securedNode) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *securedNode) apply(cmd metadata.Command) {
	s.t.Helper()
	_, err := s.seeder.Propose(s.t.Context(), cmd)
	s.check(err)
}

func (s *securedNode) credentials(tenant, name, secret string) []metadata.Credential {
	list, err := access.NewCredentials(s.controller.Image(), tenant, name, secret, time.Now())
	s.check(err)
	return list
}

// addUser creates a user with userSecret.
func (s *securedNode) addUser(tenant, name string, permissions ...string) {
	s.t.Helper()
	cmd := metadata.CreateUser{
		User: metadata.User{Tenant: tenant, Name: name, Credentials: s.credentials(tenant, name, userSecret)},
	}
	for _, p := range permissions {
		action, object, _ := strings.Cut(p, ":")
		cmd.Policies = append(cmd.Policies, metadata.Policy{Action: action, Object: object})
	}
	s.apply(cmd)
}

func (s *securedNode) addAdmin(tenant string) *kafkaConn {
	on := ":tenant:" + tenant
	s.addUser(tenant, "admin", "tenant.manage"+on, "rbac.view"+on, "rbac.policy.manage"+on)
	return s.login(tenant + "/admin")
}

// wantAudit checks that the audit log has an entry with the given field.
func (s *securedNode) wantAudit(message, principal, key, value string) {
	s.t.Helper()
	entries := s.logs.FilterMessage(message)
	if entries.FilterField(zap.String("principal", principal)).FilterField(zap.String(key, value)).Len() == 0 {
		s.t.Errorf("no %q for %s with %s %q in %v", message, principal, key, value, entries.All())
	}
}

// request returns a request for partition 0 of the topic orders, the group billing and the user app. overrides holds
// pairs of a field name and its value, where nil keeps the field's default.
func (s *securedNode) request(key kmsg.Key, version int16, overrides ...any) kmsg.Request {
	batch := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
	batch.Append(time.Now().UnixMilli(), nil, []byte("hidden"))
	records, err := batch.Build()
	s.check(err)
	values := map[string]any{
		"Topic": "orders", "TopicNames": "orders", "ResourceName": "orders", "TopicID": s.orders, "ResourceType": 2,
		"Group": "billing", "Groups": "billing", "CoordinatorKey": "billing", "CoordinatorKeys": "billing",
		"Records": records, "Acks": -1, "PartitionMaxBytes": 1 << 20, "NumPartitions": 1, "ReplicationFactor": 1,
		"ProtocolType": "consumer", "SessionTimeoutMillis": 10_000, "Count": 2, "ResourceTypes": 2,
		"Principal": "User:app", "Host": "*", "Operation": 3, "PermissionType": 3, "Name": "app",
		"Mechanism": 1, "Iterations": 4096, "Salt": []byte("salt"), "SaltedPassword": make([]byte, 32),
		"Configs": nil, "ReplicaAssignment": nil, "Assignment": nil, "ForgottenTopics": nil, "Deletions": nil,
		"StatesFilter": nil, "TypesFilter": nil, "Components": nil, "Users": nil, "Replicas": nil,
	}
	for pair := range slices.Chunk(overrides, 2) {
		values[pair[0].(string)] = pair[1]
	}
	req := key.Request()
	fillRequest(reflect.ValueOf(req).Elem(), "", values)
	req.SetVersion(version)
	return req
}

// fillRequest gives every list one element and sets the fields that have a value.
func fillRequest(v reflect.Value, name string, values map[string]any) {
	switch value, listed := values[name]; {
	case listed && value == nil, !v.CanSet():
	case v.Kind() == reflect.Struct:
		if d, ok := v.Addr().Interface().(interface{ Default() }); ok {
			d.Default()
		}
		for info, field := range v.Fields() {
			fillRequest(field, info.Name, values)
		}
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillRequest(v.Index(0), name, values)
	case listed && v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillRequest(v.Elem(), name, values)
	case listed:
		v.Set(reflect.ValueOf(value).Convert(v.Type()))
	}
}

// firstError returns the first error code anywhere in a response, or 0.
func firstError(v reflect.Value) (code int16) {
	if v = reflect.Indirect(v); v.Kind() == reflect.Slice {
		for i := range v.Len() {
			code = cmp.Or(code, firstError(v.Index(i)))
		}
	} else if v.Kind() == reflect.Struct {
		for info, field := range v.Fields() {
			if code = cmp.Or(code, firstError(field)); code == 0 && info.Name == "ErrorCode" {
				code = int16(field.Int())
			}
		}
	}
	return code
}

// kafkaConn is one Kafka connection. Unlike a client library, it never retries or reconnects.
type kafkaConn struct {
	net.Conn
	s *securedNode
}

func (s *securedNode) dial() *kafkaConn {
	nc, err := new(net.Dialer).DialContext(s.t.Context(), "tcp", s.Addrs().Kafka)
	s.check(err)
	s.t.Cleanup(func() { _ = nc.Close() })
	return &kafkaConn{nc, s}
}

func (s *securedNode) login(user string) *kafkaConn {
	s.t.Helper()
	c := s.dial()
	c.authenticate("PLAIN", "\x00"+user+"\x00"+userSecret, 0)
	return c
}

func (c *kafkaConn) authenticate(mechanism, message string, code int16) *kmsg.SASLAuthenticateResponse {
	c.s.t.Helper()
	c.want(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: mechanism}, 0)
	req := &kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: []byte(message)}
	return c.want(req, code).(*kmsg.SASLAuthenticateResponse)
}

func (c *kafkaConn) send(req kmsg.Request) {
	_, err := c.Write(new(kmsg.RequestFormatter).AppendRequest(nil, req, 1))
	c.s.check(err)
}

// receive reads the response to req. It waits for less than the longest wait of a fetch.
func (c *kafkaConn) receive(req kmsg.Request) kmsg.Response {
	c.s.t.Helper()
	c.s.check(c.SetReadDeadline(time.Now().Add(25 * time.Second)))
	var size uint32
	c.s.check(binary.Read(c, binary.BigEndian, &size))
	frame, resp := make([]byte, size), req.ResponseKind()
	_, err := io.ReadFull(c, frame)
	c.s.check(err)
	if frame = frame[4:]; req.IsFlexible() && kmsg.Key(req.Key()) != kmsg.ApiVersions {
		frame = frame[1:]
	}
	c.s.check(resp.ReadFrom(frame))
	return resp
}

// want sends req and checks the response's first error code. It waits for a group coordinator that is loading.
func (c *kafkaConn) want(req kmsg.Request, code int16) (resp kmsg.Response) {
	c.s.t.Helper()
	var got int16
	for deadline := time.Now().Add(testTimeout); resp == nil || got >= 14 && got <= 16 && time.Now().Before(deadline); {
		c.send(req)
		resp = c.receive(req)
		got = firstError(reflect.ValueOf(resp))
	}
	if got != code {
		c.s.t.Errorf("%s v%d: error %d, want %d", kmsg.NameForKey(req.Key()), req.GetVersion(), got, code)
	}
	return resp
}

func (c *kafkaConn) wantClosed() {
	c.s.t.Helper()
	c.s.check(c.SetReadDeadline(time.Now().Add(testTimeout)))
	if n, err := io.Copy(io.Discard, c); n > 0 || err != nil {
		c.s.t.Errorf("read %d bytes, %v; want a closed connection", n, err)
	}
}
