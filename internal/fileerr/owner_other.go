//go:build !unix

package fileerr

import "io/fs"

func ownerOf(fs.FileInfo) (o owner, known bool) { return owner{}, false }
