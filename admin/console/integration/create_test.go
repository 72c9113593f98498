package integration

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/felixlog/felix/server/servertest"
)

func TestCreateForms(t *testing.T) {
	t.Parallel()
	b := signInByLink(t, servertest.Start(t))

	t.Run("an existing name is not reported as created", func(*testing.T) {
		for _, form := range [][]string{
			{"/caches", "action", "create", "name", "c"},
			{"/streams", "action", "create", "name", "live.positions", "ephemeral", "on"},
			{"/access", "action", "create", "name", "ann"},
		} {
			b.post(form[0], form[1:]...).want(http.StatusOK, "Created")
			b.post(form[0], form[1:]...).want(http.StatusUnprocessableEntity, "already exists")
		}
	})
	t.Run("a missing key is not reported as deleted", func(*testing.T) {
		for i, memory := range []string{"", "on"} {
			cache := fmt.Sprint("keys-", i)
			b.post("/caches", "action", "create", "name", cache, "memory", memory).want(http.StatusOK)
			entry := "/caches/default/" + cache + "/entry?key=empty"
			b.post(entry, "action", "put", "ttl", "never").want(http.StatusOK, "Stored").without("--ttl")
			b.post(entry, "action", "delete", "confirm", "empty").want(http.StatusOK, "Deleted key")
			b.post(entry, "action", "delete", "confirm", "empty").want(http.StatusUnprocessableEntity, "nothing was deleted")
		}
	})
	t.Run("many partitions need a confirmation", func(*testing.T) {
		create := []string{"action", "create", "name", "wide", "ephemeral", "on", "shards"}
		b.post("/streams", "action", "create", "name", "wide", "shards", "100000").
			want(http.StatusUnprocessableEntity, "Do you want 100,000 partitions?", "Proceed anyway")
		b.post("/streams", append(create, "100001")...).want(http.StatusUnprocessableEntity, "from 1 to 100,000")
		b.post("/streams", append(create, "1001")...).want(http.StatusUnprocessableEntity, "Proceed anyway")
		b.post("/streams", append(create, "1001", "force", "on")...).want(http.StatusOK, "1,001 partitions")
	})
	t.Run("limits mean the same as when they are edited", func(*testing.T) {
		for i, tt := range []struct{ field, config, text, want string }{
			{"max_age", "retention.ms", "8 d", "8 d"},
			{"max_age", "retention.ms", "2w", "14 d"},
			{"max_age", "retention.ms", "1h 30m", "90 min"},
			{"max_age", "retention.ms", "unlimited", "unlimited"},
			{"max_size", "retention.bytes", "64M", "64 MB"},
			{"max_size", "retention.bytes", "256Mi", "256 MiB"},
			{"max_size", "retention.bytes", "5000000", "5 MB"},
		} {
			name := fmt.Sprint("limited-", i)
			b.post("/streams", "action", "create", "name", name, "shards", "1", tt.field, tt.text).want(http.StatusOK)
			b.get("/streams?search="+name).want(http.StatusOK, tt.want)
			b.post("/streams/default/"+name+"/settings", "action", "set-config", "config", tt.config, "value", tt.text).
				want(http.StatusOK, tt.config+" to "+tt.want)
		}
		b.post("/streams", "action", "create", "name", "bare", "max_age", "86400000").
			want(http.StatusUnprocessableEntity, "has no unit")
		for _, ttl := range []string{"7 d", "1w", "1h 30m", "unlimited"} {
			b.post("/caches/default/c", "action", "put", "key", ttl, "ttl", ttl).want(http.StatusOK, "Stored")
		}
	})
}
