package wire

import (
	"testing"

	"github.com/felixlog/felix/internal/routing"
)

func TestRoutingVectors(t *testing.T) {
	for _, tc := range []struct {
		key              string
		hash             uint64
		mod2, mod3, mod4 uint32
		mod8, mod12      uint32
		mod16            uint32
		jump4, jump8     uint32
		jump12, jump16   uint32
	}{
		{"", 0xf52a15e9a9b5e89b, 1, 0, 3, 3, 3, 11, 0, 5, 11, 11},
		{"a", 0x02c0bdbf481420f8, 0, 1, 0, 0, 4, 8, 1, 1, 9, 9},
		{"k0", 0x43db55d3ac266e8e, 0, 0, 2, 6, 6, 14, 3, 3, 3, 3},
		{"k1", 0x1f015d6af2b2eec6, 0, 1, 2, 6, 10, 6, 2, 4, 4, 4},
		{"k7", 0x83a57e6fcb6b0c94, 0, 1, 0, 4, 4, 4, 2, 4, 11, 11},
		{"customer-0", 0xe0ef692b167733d8, 0, 2, 0, 0, 8, 8, 3, 3, 3, 3},
		{"customer-1", 0x2cb00644b7ae349b, 1, 0, 3, 3, 3, 11, 0, 0, 10, 10},
		{"customer-2", 0xff5f031331ea7506, 0, 1, 2, 6, 10, 6, 3, 5, 5, 5},
		{"customer-42", 0xe02a92178bccfd76, 0, 0, 2, 6, 6, 6, 0, 4, 4, 4},
		{"user:42", 0xd68cb863fc5e0c34, 0, 0, 0, 4, 0, 4, 2, 6, 6, 6},
		{"demo-key", 0x757d465428f93c7d, 1, 0, 1, 5, 9, 13, 3, 7, 7, 7},
		{"order-42", 0x586d07f28908894f, 1, 0, 3, 7, 3, 15, 1, 1, 8, 8},
		{"\xd0\xba\xd0\xbb\xd1\x8e\xd1\x87", 0x95f04555fa3bf374, 0, 2, 0, 4, 8, 4, 2, 7, 9, 9},
		{"\x00\xff", 0xa70bee94c6c8447b, 1, 1, 3, 3, 7, 11, 0, 0, 10, 14},
	} {
		key := []byte(tc.key)
		if got := routing.Hash(key); got != tc.hash {
			t.Errorf("%q: hash %x, want %x", tc.key, got, tc.hash)
		}
		for n, want := range map[uint32]uint32{
			2: tc.mod2, 3: tc.mod3, 4: tc.mod4, 8: tc.mod8, 12: tc.mod12, 16: tc.mod16,
		} {
			if got := ShardOf(key, n, MappingModulo); got != want {
				t.Errorf("%q: shard %d of %d, want %d", tc.key, got, n, want)
			}
		}
		for n, want := range map[uint32]uint32{4: tc.jump4, 8: tc.jump8, 12: tc.jump12, 16: tc.jump16} {
			if got := ShardOf(key, n, MappingJumpHash); got != want {
				t.Errorf("%q: jump shard %d of %d, want %d", tc.key, got, n, want)
			}
		}
	}
	for key, want := range map[string]uint32{
		"customer-0": 0, "customer-4": 2, "customer-1": 3, "customer-6": 4, "customer-2": 6,
	} {
		if got := ShardOf([]byte(key), 8, MappingModulo); got != want {
			t.Errorf("%s: shard %d of 8, want %d", key, got, want)
		}
	}
	for key, want := range map[string]uint32{
		"customer-0": 3, "customer-1": 0, "customer-2": 5, "customer-4": 2, "customer-6": 7,
	} {
		if got := ShardOf([]byte(key), 8, MappingJumpHash); got != want {
			t.Errorf("%s: jump shard %d of 8, want %d", key, got, want)
		}
	}
	for _, m := range []Mapping{MappingModulo, MappingJumpHash} {
		for _, n := range []uint32{0, 1, 7} {
			if got := ShardOf(nil, n, m); got != 0 {
				t.Errorf("no key: shard %d of %d", got, n)
			}
			if got := ShardOf([]byte("k7"), n, m); got != 0 && got >= n {
				t.Errorf("shard %d of %d", got, n)
			}
		}
		if got := ShardOf([]byte("k7"), 1<<32-1, m); got == 1<<32-1 {
			t.Errorf("shard %d is out of range", got)
		}
	}
}
