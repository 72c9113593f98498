package provision

import (
	"fmt"
	"strings"

	"github.com/felixlog/felix/controller/pgstore"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
)

const postgresURLFile = "postgres.url"

// ReadPostgresURL returns the connection URL in a file.
func ReadPostgresURL(path string) (string, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return "", fmt.Errorf("read the Postgres URL: %w", err)
	}
	url := strings.TrimSpace(string(text))
	if url == "" {
		return "", fmt.Errorf("read the Postgres URL: %s is empty", path)
	}
	return url, nil
}

// savePostgresURL keeps the URL for later runs, which may replace it.
func (d Deployment) savePostgresURL() error {
	if d.PostgresURLFile == "" {
		return nil
	}
	if d.has(controllersFile) && !d.has(postgresURLFile) {
		return fmt.Errorf("%s describes a deployment that uses Raft: see docs/guides/postgres.md to move it", d.Dir)
	}
	url, err := ReadPostgresURL(d.PostgresURLFile)
	if err != nil {
		return err
	}
	return datadir.WriteFile(d.path(postgresURLFile), []byte(url+"\n"), 0o600)
}

func (d Deployment) copyPostgresURL(h Host) error {
	if !d.has(postgresURLFile) {
		return nil
	}
	url, err := textfile.Read(d.path(postgresURLFile))
	if err != nil {
		return err
	}
	return datadir.WriteFile(d.path(h.Node, postgresURLFile), url, 0o600)
}

// PostgresDatabase returns the database that the settings name.
func PostgresDatabase(c *config.PostgresConfig) (db pgstore.Database, err error) {
	if db = (pgstore.Database{URL: c.URL, Timeout: c.Timeout}); db.URL == "" {
		db.URL, err = ReadPostgresURL(c.URLPath)
	}
	return db, err
}
