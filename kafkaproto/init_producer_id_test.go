package kafkaproto

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
)

func TestInitProducerID(t *testing.T) {
	h := newBrokerHarness(t, nil)
	seen := map[int64]bool{}
	for v := int16(0); v <= 5; v++ {
		resp := h.roundTrip(withVersion(kmsg.NewPtrInitProducerIDRequest(), v)).(*kmsg.InitProducerIDResponse)
		if resp.ErrorCode != 0 || resp.ProducerEpoch != 0 || resp.ProducerID < 0 || seen[resp.ProducerID] {
			t.Errorf("version %d: %+v", v, resp)
		}
		seen[resp.ProducerID] = true
	}
	empty, txn := "", "txn"
	for _, c := range []struct {
		name  string
		txn   *string
		id    int64
		epoch int16
		kind  errcode.Kind
	}{
		{"ignored", nil, 7, 3, errcode.OK},
		{"empty_txn", &empty, -1, -1, errcode.InvalidRequest},
		{"txn", &txn, -1, -1, errcode.UnauthorizedTransactionalID},
		{"id_alone", nil, 7, -1, errcode.InvalidRequest},
		{"epoch_alone", nil, -1, 7, errcode.InvalidRequest},
	} {
		req := withVersion(kmsg.NewPtrInitProducerIDRequest(), 4)
		req.TransactionalID, req.ProducerID, req.ProducerEpoch = c.txn, c.id, c.epoch
		resp := h.roundTrip(req).(*kmsg.InitProducerIDResponse)
		wantCode(t, c.name, resp.ErrorCode, c.kind)
		if c.kind == errcode.OK && (resp.ProducerEpoch != 0 || seen[resp.ProducerID]) ||
			c.kind != errcode.OK && (resp.ProducerID != -1 || resp.ProducerEpoch != -1) {
			t.Errorf("%s: id %d, epoch %d", c.name, resp.ProducerID, resp.ProducerEpoch)
		}
	}
}
