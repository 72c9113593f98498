package api

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

type fakeBackupSource struct{ err error }

func (s fakeBackupSource) Metadata(context.Context) ([]byte, error) { return []byte("{}"), s.err }

func (s fakeBackupSource) Read(ctx context.Context, _ backup.LogID, _, _ ids.Offset) ([]byte, error) {
	return s.Metadata(ctx)
}

func (s fakeBackupSource) Cut(ctx context.Context) ([]byte, error) { return s.Metadata(ctx) }

func TestBackupErrors(t *testing.T) {
	for status, source := range map[int]backup.Source{
		http.StatusBadRequest:         nil,
		http.StatusServiceUnavailable: fakeBackupSource{errors.New("read /var/lib/felix")},
	} {
		r := newFixture(t, func(o *Options) { o.Backup = source })
		for _, path := range []string{"metadata", "cut", "logs/" + metadata.GroupsTopicID.String() + "/0"} {
			res := r.expect(status, http.MethodGet, "/v1/backup/"+path, r.operatorToken(), "")
			if strings.Contains(res.text, "/var") {
				t.Errorf("the response reveals a path: %s", res)
			}
		}
	}
}

func TestBackupProbesAreValidated(t *testing.T) {
	r := newFixture(t, func(o *Options) { o.Backup = fakeBackupSource{} })
	const path = "/v1/backup/probes?logs="
	log := metadata.GroupsTopicID.String() + "/0"
	for logs, status := range map[string]int{
		strings.Repeat(log+":1,", backup.MaxProbes):   http.StatusOK,
		strings.Repeat(log+":1,", backup.MaxProbes+1): http.StatusBadRequest,
		log: http.StatusBadRequest, log + ":-1": http.StatusBadRequest, "x:1": http.StatusBadRequest,
	} {
		r.expect(status, http.MethodGet, path+logs, r.operatorToken(), "")
	}
}
