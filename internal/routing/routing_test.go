package routing

import "testing"

func TestHashTagHashesOnlyTheFirstTag(t *testing.T) {
	const shards = 1 << 30
	for key, hashed := range map[string]string{
		"{a}": "a", "x{a}y{b}": "a", "}{a}": "a", "{{a}}": "{a",
		"": "", "plain": "plain", "{}{a}": "{}{a}", "{a": "{a", "a}": "a}", "a{": "a{",
	} {
		if HashTag([]byte(key), shards) != Modulo([]byte(hashed), shards) {
			t.Errorf("%q is not routed by %q", key, hashed)
		}
	}
}
