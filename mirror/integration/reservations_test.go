package integration

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

func TestNameBelongsToTheMirrorUntilItsTopicHasStopped(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "shop.stopped", "copy")
		source.Write("shop.stopped", "old")
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.promote(time.Minute, "shop.stopped")
		m.awaitState("shop.stopped", apitypes.MirrorStopped)
		admin := kadm.NewClient(m.kafka())
		_, err := admin.DeleteTopic(t.Context(), "shop.stopped")
		testutil.Must(t, err)
		time.Sleep(15 * time.Second)
		m.createLocal("shop.stopped")
		m.expect("shop.stopped", "0=local")

		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		m.call(http.MethodDelete, streamsPath+"/copy", nil)
		res, err := admin.CreateTopic(t.Context(), 1, -1, nil, "copy")
		if !errors.Is(err, kerr.PolicyViolation) || !strings.Contains(res.ErrMessage, "--exclude-topics") {
			t.Errorf("creating a reserved topic: %v, %q", err, res.ErrMessage)
		}
		m.call(http.MethodPatch, mirrorPath, apitypes.MirrorSettings{Exclude: new(append(m.describe().Exclude, "copy"))})
		m.createLocal("copy")
	})
}
