package queuetypes

import (
	"math"
	"strconv"
)

// Unlimited is the limit of attempts with which no job runs out of them. UnlimitedAttempts is its number.
const (
	Unlimited         = "unlimited"
	UnlimitedAttempts = math.MaxInt32
)

// FormatAttempts returns a limit of attempts as it is set.
func FormatAttempts(n int64) string {
	if n == UnlimitedAttempts {
		return Unlimited
	}
	return strconv.FormatInt(n, 10)
}
