package ids

import "testing"

func TestStreamNameRoundTrips(t *testing.T) {
	for name, parts := range map[string][2]string{
		"orders":         {"default", "orders"},
		"shop.orders.v1": {"shop", "orders.v1"},
		"default.orders": {"default", "default.orders"},
		"__heartbeat.db": {"default", "__heartbeat.db"},
		"default/a.b":    {"default", "a.b"},
		"eu.shop/orders": {"eu.shop", "orders"},
	} {
		if namespace, stream := ParseStreamName(name); [2]string{namespace, stream} != parts {
			t.Errorf("ParseStreamName(%q) = %q, %q", name, namespace, stream)
		}
		if got := StreamName(parts[0], parts[1]); got != name {
			t.Errorf("StreamName(%q) = %q", parts, got)
		}
	}
}
