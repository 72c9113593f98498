package kafka

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/internal/units"
)

// ManyPartitions is the most partitions that a person gives a topic without a question. More are often a typing error.
const ManyPartitions = 1000

// RetentionWords are the words that a retention limit accepts in flags and forms. 0 stands for the cluster's limit.
var RetentionWords = units.Words{"default": 0, "unlimited": -1}

// RetentionMillis converts a maximum age to the value of retention.ms.
func RetentionMillis(seconds int64) int64 {
	if seconds < 0 {
		return -1
	}
	return min(seconds, math.MaxInt64/1000) * 1000
}

// ConfigQuantity returns the quantity of a Kafka config that is a size, a duration or a count, and false for any
// other config.
func ConfigQuantity(name string) (units.Quantity, bool) {
	switch {
	case strings.HasSuffix(name, ".ms"):
		return units.Milliseconds, true
	case strings.HasSuffix(name, ".bytes"):
		return units.Bytes, true
	case name == "flush.messages":
		return units.Count, true
	default:
		return units.Quantity{}, false
	}
}

// ParseConfig converts a value such as "7d", "1.5 GiB" or "unlimited" to the integer that Kafka's protocol requires.
// It leaves integers and the values of other configs unchanged, because the broker validates them.
func ParseConfig(name, text string) (string, error) {
	quantity, ok := ConfigQuantity(name)
	if _, err := strconv.ParseInt(text, 10, 64); !ok || err == nil {
		return text, nil
	}
	if text == "unlimited" {
		return strconv.FormatInt(unlimitedValue(name), 10), nil
	}
	n, err := quantity.Parse(text)
	if err != nil {
		return "", err
	}
	return strconv.FormatInt(n, 10), nil
}

// FormatConfig is the inverse of ParseConfig. format is units.Quantity.Format or units.Quantity.Describe.
func FormatConfig(name, value string, format func(units.Quantity, int64) string) string {
	quantity, ok := ConfigQuantity(name)
	n, err := strconv.ParseInt(value, 10, 64)
	switch {
	case !ok || err != nil:
		return value
	case n == math.MaxInt64, n == unlimitedValue(name):
		return "unlimited"
	case n <= 0:
		return value
	default:
		return format(quantity, n)
	}
}

// unlimitedValue returns the value that turns off the limit of a config.
func unlimitedValue(name string) int64 {
	if strings.HasPrefix(strings.TrimPrefix(name, "log."), "retention.") || name == configJobBytes {
		return -1
	}
	return math.MaxInt64
}

// configJobBytes limits the expired records that are kept for unfinished jobs.
const configJobBytes = "felix.retention.jobs.bytes"

// MayDeleteRecords reports whether changing a topic config, or the broker config for it, can delete records.
func MayDeleteRecords(name string) bool {
	name = strings.TrimPrefix(name, "log.")
	return strings.HasPrefix(name, "retention.") || slices.Contains([]string{
		"cleanup.policy", configJobBytes, "remote.storage.enable", "min.compaction.lag.ms", "cleaner.min.compaction.lag.ms",
	}, name)
}
