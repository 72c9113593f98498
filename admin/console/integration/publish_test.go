package integration

import (
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/server/servertest"
)

func TestPublishForm(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	b, path := signInByLink(t, node), "/streams/default/profiles"
	b.post("/streams", "action", "create", "name", "profiles", "shards", "1").want(http.StatusOK)
	b.post(path+"/settings", "action", "set-config", "config", "cleanup.policy", "value", "compact").want(http.StatusOK)
	publisher := signIn(t, node, "pat", createUser(t, node, "pat", "stream.publish:stream:default/default/profiles"))
	publish := func(b *browser, fields ...string) page {
		return b.post(path+"/publish", append(fields, "action", "publish", "schema", "raw", "key-schema", "raw")...)
	}

	t.Run("a rejection has its cause and remedy", func(*testing.T) {
		publish(b, "value", "v").want(http.StatusUnprocessableEntity, "is compacted, so every record needs a key")
		publish(publisher, "value", "v").want(http.StatusUnprocessableEntity, "needs a key").without("INVALID_RECORD")
		publish(b, "key", "k", "value", strings.Repeat("x", 1_100_000)).
			want(http.StatusUnprocessableEntity, "max.message.bytes of 1 MiB", "1,100,000 bytes", "raise the limit").
			without("MESSAGE_TOO_LARGE")
	})
	t.Run("spaces around a header's name and value are dropped", func(*testing.T) {
		publish(b, "key", "k", "value", "v", "headers", "a = b c\r\nx=y = z").
			want(http.StatusOK, "at offset 0", "--header 'a=b c' --header 'x=y = z'", ">a</button>")
	})
}
