package cluster

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// logProblem matches a panic, and an entry at the level error or above in either format.
var logProblem = regexp.MustCompile(`^(panic|fatal error): |^\S+\s+(ERROR|DPANIC|PANIC|FATAL)\s|^\{"level":"(error|dpanic|panic|fatal)"`)

// checkLogs returns an error with the first problems in the nodes' logs. It suits the scenarios whose faults neither damage
// nor fill a disk, because a node logs no error when another is killed or cut off.
func (d *deployment) checkLogs() (err error) {
	for _, n := range d.nodes {
		f, openErr := os.Open(n.path(".log"))
		if openErr != nil {
			return openErr
		}
		if problem := errors.Join(checkLog(f), f.Close()); problem != nil {
			err = errors.Join(err, fmt.Errorf("the log of %s: %w", n.name, problem))
		}
	}
	return err
}

func checkLog(r io.Reader) error {
	const maxProblems = 5
	var problems []error
	lines := bufio.NewScanner(r)
	for lines.Buffer(nil, 16<<20); len(problems) < maxProblems && lines.Scan(); {
		if logProblem.Match(lines.Bytes()) {
			problems = append(problems, fmt.Errorf("%.500s", lines.Bytes()))
		}
	}
	return errors.Join(append(problems, lines.Err())...)
}

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return text[strings.LastIndex(text, "\n")+1:]
}

// removeAllButLogs deletes the entries of dir whose names do not end in ".log".
func removeAllButLogs(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) != ".log" {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, entry.Name())))
		}
	}
	return err
}
