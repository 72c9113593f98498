package recovery

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"reflect"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
)

const (
	catalogName        = "shards/catalog"
	catalogMagic       = "FELIXCAT"
	catalogVersion     = 1
	catalogHeaderBytes = 26
)

var (
	errCatalogCorrupt = errors.New("checksum does not match")
	castagnoli        = crc32.MakeTable(crc32.Castagnoli)
)

// Catalog is a backup copy of the cluster metadata, with the journal's position at the same moment. It is used to
// detect and repair lost or outdated state. The image and the position must be durable before the catalog is saved.
type Catalog struct {
	Image   *metadata.Image
	Journal journal.Position
}

func (c Catalog) encode() []byte {
	b := binary.BigEndian.AppendUint16([]byte(catalogMagic), catalogVersion)
	b = binary.BigEndian.AppendUint64(b, c.Journal.File)
	b = binary.BigEndian.AppendUint64(b, uint64(c.Journal.Bytes))
	b = append(b, controller.EncodeSnapshot(c.Image)...)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// decodeCatalog returns errCatalogCorrupt for a damaged file. Any other error means that a newer release wrote it.
func decodeCatalog(b []byte) (Catalog, error) {
	end := len(b) - crc32.Size
	if end < catalogHeaderBytes || !bytes.HasPrefix(b, []byte(catalogMagic)) ||
		crc32.Checksum(b[:end], castagnoli) != binary.BigEndian.Uint32(b[end:]) {
		return Catalog{}, errCatalogCorrupt
	}
	if v := binary.BigEndian.Uint16(b[8:]); v != catalogVersion {
		return Catalog{}, fmt.Errorf("format version %d needs a newer release", v)
	}
	img, err := controller.DecodeSnapshot(b[catalogHeaderBytes:end], nil)
	if err != nil {
		return Catalog{}, err
	}
	at := journal.Position{File: binary.BigEndian.Uint64(b[10:]), Bytes: int64(binary.BigEndian.Uint64(b[18:]))}
	return Catalog{Image: img, Journal: at}, nil
}

// Save durably replaces the catalog in dataDir and returns its size. Calls must not overlap.
func (c Catalog) Save(dataDir string) (size int, err error) {
	b := c.encode()
	return len(b), writeFile(filepath.Join(dataDir, catalogName), bytes.NewReader(b))
}

// AffectsBroker reports whether a node without the controller role must save its catalog after the metadata has changed
// from one image to another. Such a node never supplies the cluster's metadata. The checks of its directory read only
// the cluster ID, its own registration, the shards of which it has a copy, and the deleted topics.
func AffectsBroker(node ids.NodeID, from, to *metadata.Image) bool {
	before, _ := from.NodeByID(node)
	self, _ := to.NodeByID(node)
	affected := self != before || from.ClusterID() != to.ClusterID()
	// An older release refuses the directory only if the catalog shows the new version.
	affected = affected || from.MetadataVersion() != to.MetadataVersion()
	metadata.Diff(from, to, func(old, now *metadata.Topic) {
		affected = affected || now == nil || !reflect.DeepEqual(localPart(old, self.Broker), localPart(now, self.Broker))
	})
	return affected
}

// localPart returns t without the assignments of the shards that b does not store, or nil if it stores none.
func localPart(t *metadata.Topic, b ids.BrokerID) (part *metadata.Topic) {
	if t == nil {
		return nil
	}
	for i := range t.Partitions {
		if !t.Partitions[i].HasCopy(b) {
			continue
		}
		if part == nil {
			part = new(*t)
			part.Partitions = make([]metadata.Partition, len(t.Partitions))
		}
		part.Partitions[i] = t.Partitions[i]
		part.Partitions[i].Tier = nil // it changes with every upload, and no check reads it
	}
	return part
}

// writeFile atomically and durably replaces a file. The temporary name is fixed, so crashes leave at most one.
func writeFile(name string, content io.Reader) error {
	if err := vfs.MkdirAllSync(filepath.Dir(name)); err != nil {
		return err
	}
	f, err := os.OpenFile(name+".tmp", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return rename(f.Name(), name)
}

// rename renames a file or directory and makes its new name durable.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return vfs.OS{}.SyncDir(filepath.Dir(to))
}
