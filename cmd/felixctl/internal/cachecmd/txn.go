package cachecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/textfile"
)

const cacheTxnHelp = `Apply the operations on standard input entirely or not at all. Each line is one of:

  check KEY VERSION|absent
  get KEY
  put KEY VALUE [TTL]
  del KEY
  expire KEY TTL|never
  add KEY DELTA [TTL]

The operation add changes a counter. Write a word with spaces in double quotes, with backslash escapes.
All keys must be in one partition, so give them the same {tag}. If a check fails, the exit status is 4.`

func (a *app) cacheTxnCommand() *cobra.Command {
	return &cobra.Command{
		Use: "txn CACHE", Short: "Apply several operations atomically", Long: cacheTxnHelp, Args: cli.ExactArgs(1),
		Example: "  felixctl cache txn sessions < operations.txt", RunE: a.withCache(a.runCacheTxn),
	}
}

func (a *app) runCacheTxn(ctx context.Context, r *cacheRun) error {
	ops, lines, err := readCacheOps(a.Proc.In)
	if err != nil {
		return err
	}
	res, err := r.Transact(ctx, ops...)
	if err != nil {
		return r.wrap(ctx, err)
	}
	if !res.Applied {
		return cli.RejectedErrorf("nothing was changed, because this condition failed: %s", lines[res.Failed])
	}
	list := a.NewListWriter(entryHeader...)
	for i := range res.Entries {
		if err := addEntry(list, &res.Entries[i], strings.HasPrefix(lines[i], "add")); err != nil {
			return err
		}
	}
	return list.Finish()
}

// readCacheOps returns the operations of a transaction, and the text of each.
func readCacheOps(in io.Reader) (ops []client.CacheOp, lines []string, err error) {
	text, err := io.ReadAll(in)
	if err != nil {
		return nil, nil, err
	}
	if text, err = textfile.Decode(text); err != nil {
		return nil, nil, cli.UsageErrorf("standard input: %w", err)
	}
	for i, line := range strings.Split(string(text), "\n") {
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		op, err := parseCacheOp(line)
		if err != nil {
			return nil, nil, cli.UsageErrorf("line %d: %v", i+1, err)
		}
		ops, lines = append(ops, op), append(lines, line)
	}
	if len(ops) == 0 {
		return nil, nil, cli.UsageErrorf("standard input has no operations")
	}
	return ops, lines, nil
}

// cacheOpArgs holds the minimum and maximum number of arguments of each operation.
var cacheOpArgs = map[string][2]int{
	"check": {2, 2}, "get": {1, 1}, "put": {2, 3}, "del": {1, 1}, "expire": {2, 2}, "add": {2, 3},
}

var cacheOpWord = regexp.MustCompile(`"(?:[^"\\]|\\.)*"\S*|\S+`)

// splitCacheOp returns the name and the unquoted arguments of the operation on a line that is not blank.
func splitCacheOp(line string) (name string, args [3]string, err error) {
	words := cacheOpWord.FindAllString(line, -1)
	name, words = words[0], words[1:]
	if n, ok := cacheOpArgs[name]; !ok || len(words) < n[0] || len(words) > n[1] {
		return "", args, fmt.Errorf("invalid operation %.64q", line)
	}
	for i, word := range words {
		if args[i] = word; word[0] != '"' {
			continue
		}
		if args[i], err = strconv.Unquote(word); err != nil {
			return "", args, fmt.Errorf("invalid quoting in %.64s", word)
		}
	}
	return name, args, nil
}

func parseCacheOp(line string) (op client.CacheOp, err error) {
	name, args, err := splitCacheOp(line)
	if err != nil {
		return op, err
	}
	key, operand := args[0], args[1]
	ttl, err := parseTTL(cmp.Or(args[2], noExpiry))
	switch name {
	case "get":
		return client.OpGet(key), nil
	case "del":
		return client.OpDelete(key), nil
	case "put":
		return client.OpPut(key, []byte(operand), ttl), err
	case "expire":
		ttl, err = parseTTL(operand)
		return client.OpExpire(key, ttl), err
	case "add":
		delta, deltaErr := parseDelta(operand)
		return client.OpAdd(key, delta, ttl), cmp.Or(deltaErr, err)
	default:
		return parseCheck(key, operand)
	}
}

func parseCheck(key, version string) (client.CacheOp, error) {
	if version == "absent" {
		return client.OpCheck(key, client.NoVersion), nil
	}
	n, err := strconv.ParseInt(version, 10, 64)
	if err != nil || n < 0 {
		return client.CacheOp{}, errors.New("VERSION must be a version number or absent")
	}
	return client.OpCheck(key, n), nil
}
