package tenantcmd

import "io/fs"

// foreignOwner reports no owner, because a new file on Windows inherits its permissions from the directory.
func foreignOwner(fs.FileInfo) (owner string, foreign bool) { return "", false }
