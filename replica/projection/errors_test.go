package projection_test

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
)

func TestCoordinatorErrorsTellAKafkaClientWhatToDoNext(t *testing.T) {
	c := projection.CoordinatorErrors{
		NotCoordinator: errors.New("find the coordinator"), Loading: errors.New("retry here"),
		NotAvailable: errors.New("retry later"), TooLarge: errors.New("give up"),
	}
	for _, row := range []struct{ err, want error }{
		{nil, nil},
		{errNotLeader, c.NotCoordinator},
		{projection.ErrNotLoaded, c.NotCoordinator},
		{projection.ErrClosed, c.NotCoordinator},
		{replica.ErrDeleted, c.NotCoordinator},
		{replica.ErrLeaseExpired, c.NotCoordinator}, // another node may lead by now
		{errcode.New(errcode.NoLeader, "no leader"), c.NotCoordinator},
		{errcode.New(errcode.LeadershipLost, "lost"), c.NotCoordinator},
		{errcode.New(errcode.NotCoordinator, "moved"), c.NotCoordinator},
		{projection.ErrLoading, c.Loading},
		{errcode.New(errcode.RecordListTooLarge, "large"), c.TooLarge},
		{errcode.New(errcode.BatchTooLarge, "large"), c.TooLarge},
		{projection.ErrFull, c.NotAvailable},
		{projection.ErrTimeout, c.NotAvailable},
		{projection.ErrUnavailable, c.NotAvailable},
	} {
		if got := c.Map(row.err); !errors.Is(got, row.want) {
			t.Errorf("after %q the client is told to %v, want %v", row.err, got, row.want)
		}
	}
}
