package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
)

func TestFindCoordinator(t *testing.T) {
	h, _ := newGroupHarness(t, func(o *Options) {
		o.Anonymous = &Caller{Tenant: testTenant, Permissions: permissionSet{
			"kafka.read /": true, "kafka.read /a1": true, "kafka.delete /b1": true, "kafka.read /c1": true,
			"kafka.read /d1": true, "kafka.read /z": true,
		}}
	})
	c := h.dial()
	type found struct {
		Code       int16
		Node, Port int32
		Host       string
	}
	node1, node2 := found{0, 1, 9092, "127.0.0.1"}, found{0, 2, 9093, "other.example"}
	rejected := func(k errcode.Kind) found { return found{k.Kafka(), -1, -1, ""} }
	cases := []struct {
		name    string
		keyType int8
		key     string
		from    int16
		want    found
	}{
		{"local", 0, "a1", 0, node1},
		{"remote_with_manage_permission", 0, "b1", 0, node2},
		{"empty_name", 0, "", 0, node1},
		{"no_leader", 0, "c1", 0, rejected(errcode.CoordinatorNotAvailable)},
		{"leader_unknown", 0, "d1", 0, rejected(errcode.CoordinatorNotAvailable)},
		{"no_such_shard", 0, "z", 0, rejected(errcode.CoordinatorNotAvailable)},
		{"unauthorized", 0, "a2", 0, rejected(errcode.UnauthorizedGroup)},
		{"transactional_id", 1, "a1", 1, rejected(errcode.UnauthorizedTransactionalID)},
		{"share_group", 2, "a1:x:0", 6, rejected(errcode.UnauthorizedGroup)},
		{"type_9", 9, "a1", 1, rejected(errcode.InvalidRequest)},
	}
	for _, tc := range cases {
		t.Run(tc.name, func(t *testing.T) {
			for v := tc.from; v <= 6; v++ {
				req := withVersion(kmsg.NewPtrFindCoordinatorRequest(), v)
				req.CoordinatorKey, req.CoordinatorKeys, req.CoordinatorType = tc.key, []string{tc.key}, tc.keyType
				resp := c.roundTrip(req).(*kmsg.FindCoordinatorResponse)
				got := found{resp.ErrorCode, resp.NodeID, resp.Port, resp.Host}
				text := orEmpty(resp.ErrorMessage)
				if v >= 4 {
					r := resp.Coordinators[0]
					got, text = found{r.ErrorCode, r.NodeID, r.Port, r.Host}, orEmpty(r.ErrorMessage)
				}
				if got != tc.want {
					t.Errorf("version %d: got %+v, want %+v", v, got, tc.want)
				}
				if v >= 1 && (text != "") != (got.Code != 0) {
					t.Errorf("version %d: message %q with code %d", v, text, got.Code)
				}
			}
		})
	}
}

func TestFindCoordinatorExplainsUnsupportedKeys(t *testing.T) {
	h := newBrokerHarness(t, nil)
	for v := int16(0); v <= 6; v++ {
		for keyType, want := range map[int8]errcode.Kind{
			0: errcode.UnauthorizedGroup, 1: errcode.UnauthorizedTransactionalID, 9: errcode.InvalidRequest,
		} {
			if v == 0 && keyType != 0 {
				continue
			}
			req := withVersion(kmsg.NewPtrFindCoordinatorRequest(), v)
			req.CoordinatorKey, req.CoordinatorKeys, req.CoordinatorType = "g", []string{"g", "h"}, keyType
			resp := h.roundTrip(req).(*kmsg.FindCoordinatorResponse)
			list := resp.Coordinators
			if v < 4 {
				list = []kmsg.FindCoordinatorResponseCoordinator{
					{ErrorCode: resp.ErrorCode, ErrorMessage: resp.ErrorMessage, NodeID: resp.NodeID, Port: resp.Port},
				}
			} else if len(list) != 2 || list[0].Key != "g" || list[1].Key != "h" {
				t.Errorf("version %d: coordinators = %+v", v, list)
			}
			for _, c := range list {
				wantCode(t, fmt.Sprintf("version %d, type %d", v, keyType), c.ErrorCode, want)
				if c.NodeID != -1 || c.Port != -1 || v >= 1 && orEmpty(c.ErrorMessage) == "" {
					t.Errorf("version %d: %+v", v, c)
				}
			}
		}
	}
}
