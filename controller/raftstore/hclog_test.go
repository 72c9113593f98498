package raftstore

import (
	"net"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestEndOfAConnectionOrALeadershipIsNoWarning(t *testing.T) {
	core, logs := observer.New(zap.WarnLevel)
	logger := newRaftLogger(zap.New(core))
	logger.Error("failed to decode incoming command", "error", net.ErrClosed)
	logger.Error("failed to heartbeat to", "error", errSteppedDown)
	logger.Error("failed to take snapshot", "error", net.ErrClosed)
	if got := logs.All(); len(got) != 1 || got[0].Message != "failed to take snapshot" {
		t.Errorf("got the warnings %v", got)
	}
}
