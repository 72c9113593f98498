package logsink

import (
	"testing"

	"go.uber.org/zap"
)

func TestEveryLineOfAMessageGetsItsPriority(t *testing.T) {
	if got, want := string(WithPriority(zap.ErrorLevel, []byte("a\n<7>b\n"))), "<3>a\n<3><7>b\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
