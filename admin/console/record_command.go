package console

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// consumeCommand returns the felixctl command for the selected shards and search, without a position.
func consumeCommand(r *request, shard string) command {
	return felixctl("consume").arg(streamName(r)).flag("partition", shard).
		flag("grep", r.raw("q")).on("grep-headers", r.raw("q") != "").flag("filter", r.value("filter"))
}

func tailCommand(r *request) command {
	return felixctl("consume").arg(streamName(r)).flag("partition", r.value("shard")).flag("from", "latest")
}

// shownRecords describes the rows of a list by shard. The rows of a shard must be consecutive matches of the search.
type shownRecords map[int32]shownRange

type shownRange struct{ first, count int64 }

func (s shownRecords) add(rows []row) shownRecords {
	for _, row := range rows {
		shown, ok := s[row.Shard]
		if !ok || row.Offset < shown.first {
			shown.first = row.Offset
		}
		shown.count++
		s[row.Shard] = shown
	}
	return s
}

// commands returns the commands that print exactly these records. Each shard needs its own, because it has its own
// first offset.
func (s shownRecords) commands(r *request) string {
	var lines []string
	for _, shard := range slices.Sorted(maps.Keys(s)) {
		c := consumeCommand(r, strconv.Itoa(int(shard))).flag("from", strconv.FormatInt(s[shard].first, 10)).
			flag("count", strconv.FormatInt(s[shard].count, 10)).on("exit", true)
		lines = append(lines, c.String())
	}
	return strings.Join(lines, " &&\n")
}

// searchCommand returns the commands that print the matches which a search has shown so far.
func searchCommand(r *request, shown shownRecords, isComplete bool) string {
	start := cmp.Or(r.value("start"), startNewest)
	coversAll := r.value("cursor") == "" && (start == startNewest || start == startOldest)
	switch {
	case r.value("undecoded") != "": // felixctl cannot print only those
		return ""
	case isComplete && coversAll:
		return consumeCommand(r, r.value("shard")).on("exit", true).String()
	default:
		return shown.commands(r)
	}
}

// memoryCommand returns the command for a list of an in-memory stream, and a note if it prints other records too. Such
// a stream has no offsets, so felixctl cannot start at the first row.
func memoryCommand(r *request, rows int) (text, note string) {
	c := consumeCommand(r, r.value("shard"))
	switch {
	case rows == 0 || r.value("undecoded") != "":
		return "", ""
	case rows < pageSize:
		return c.flag("count", strconv.Itoa(rows)).String(), ""
	default:
		return c.String(), "This command also prints the older records in memory, and waits for new ones."
	}
}
