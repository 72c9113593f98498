package mirror

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func testAvroRecordsDecode(t *testing.T) {
	source, felix := startTarget(t, 1), startTarget(t, 1)
	register := func(subject, fields string) string {
		file := filepath.Join(t.TempDir(), "order.avsc")
		must(t, os.WriteFile(file, []byte(`{"type": "record", "name": "Order", "fields": [`+fields+`]}`), 0o600))
		return "schema register " + subject + " " + file
	}
	// The batches are equal, so a record decodes only if its schema has kept its ID.
	awaitDecoded := func(want string) {
		t.Helper()
		felix.awaitCopy(source.peer, "orders", 0)
		eventually(t, func() error {
			if out, err := felix.try("consume orders --exit"); err != nil || !strings.Contains(out, want) {
				return errors.Join(err, fmt.Errorf("got %q, want %s", out, want))
			}
			return nil
		})
	}
	const (
		item  = `{"name": "item", "type": "string"}`
		count = item + `, {"name": "count", "type": "int", "default": 1}`
		note  = count + `, {"name": "note", "type": "string", "default": ""}`
	)
	source.createTopic("orders")
	// Importing the subjects in their order would assign other IDs than these.
	source.ctl(register("refunds-value", `{"name": "cents", "type": "long"}`))
	source.ctl(register("orders-value", item))
	source.ctl(`produce orders {"item":"tea"} --schema orders-value`)
	felix.ctl("mirror create m --from " + source.addr + " --source-registry http://" + source.cluster.Addrs("schema-registry")[0])
	awaitDecoded(`{"item":"tea"}`)

	source.ctl(register("orders-value", count))
	source.ctl(`produce orders {"item":"cake","count":2} --schema orders-value`)
	awaitDecoded(`"count":2`)

	if out, err := felix.try(register("orders-value", note)); err == nil {
		t.Errorf("the registry accepted a schema while it follows the source: %s", out)
	}
	felix.ctl("mirror failover m --yes")
	felix.ctl(register("orders-value", note))
	felix.ctl(`produce orders {"item":"jam","count":3,"note":"local"} --schema orders-value`)
	felix.ctl("consume orders --exit", `{"item":"tea"}`, `"count":2`, `"note":"local"`)
}
