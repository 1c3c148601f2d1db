package table

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/io/gocloud/blobfs"
	_ "github.com/apache/iceberg-go/io/gocloud/s3" // registers s3://
	"gocloud.dev/blob"

	"github.com/bizra/bizra/internal/durable"
)

// A store holds files. A file is durable once Close or WriteFile has returned.
type store interface {
	iceio.WriteFileIO
	iceio.ListableIO
	iceio.ReadFileIO
	// list returns the names in dir that begin with prefix, or its directories if prefix is empty. A missing dir has
	// none.
	list(ctx context.Context, dir, prefix string) ([]string, error)
	// publish makes a whole file appear at once. Unless replace is set, it fails with fs.ErrExist if the file exists.
	publish(ctx context.Context, name string, content []byte, replace bool) error
}

// disk adds to the library's local files the syncs that they lack.
type disk struct {
	iceio.LocalFS
	top  string               // the highest directory whose names may change
	sync func(*os.File) error // tests observe it
}

type diskFile struct {
	*os.File
	disk disk
}

func (f diskFile) Close() error {
	return errors.Join(f.disk.sync(f.File), f.File.Close(), f.disk.syncParents(f.Name()))
}

// syncParents makes a file's whole path durable. A writer that crashed may have made the directories without syncing
// them.
func (d disk) syncParents(name string) error {
	for name != d.top && name != filepath.Dir(name) {
		name = filepath.Dir(name)
		dir, err := os.Open(name) //nolint:gosec // a directory of the lake
		if err != nil {
			return err
		}
		if err := errors.Join(d.sync(dir), dir.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (d disk) Create(name string) (iceio.FileWriter, error) {
	if err := d.MkdirAll(filepath.Dir(name)); err != nil {
		return nil, err
	}
	f, err := os.Create(name) //nolint:gosec // a file of the lake
	if err != nil {
		return nil, err
	}
	return diskFile{f, d}, nil
}

func (d disk) WriteFile(name string, content []byte) error {
	f, err := d.Create(name)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Close())
}

func (d disk) list(_ context.Context, dir, prefix string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) && (prefix != "" || e.IsDir()) {
			names = append(names, e.Name())
		}
	}
	return names, err
}

func (d disk) publish(_ context.Context, name string, content []byte, replace bool) error {
	dir, base := filepath.Split(name)
	temporary := dir + durable.TemporaryPrefix + rand.Text()
	move := os.Link
	defer os.Remove(temporary)

	if replace {
		move = os.Rename
		os.Remove(dir + "." + base + ".crc") // Spark's checksum of the old content
	}
	if err := d.WriteFile(temporary, content); err != nil {
		return err
	}
	if err := move(temporary, name); err != nil {
		return err
	}
	return d.syncParents(name)
}

// bucket is a store on S3.
type bucket struct {
	*blobfs.FileIO
	url string // s3://bucket/
}

func (b bucket) list(ctx context.Context, dir, prefix string) (names []string, err error) {
	dir = strings.TrimPrefix(dir+"/", b.url)
	for objects := b.List(&blob.ListOptions{Prefix: dir + prefix, Delimiter: "/"}); ; {
		o, err := objects.Next(ctx)
		if errors.Is(err, io.EOF) {
			return names, nil
		} else if err != nil {
			return nil, err
		}
		if prefix != "" || o.IsDir {
			names = append(names, strings.TrimSuffix(strings.TrimPrefix(o.Key, dir), "/"))
		}
	}
}

func (b bucket) publish(ctx context.Context, name string, content []byte, replace bool) error {
	err := b.WriteAll(ctx, strings.TrimPrefix(name, b.url), content, &blob.WriterOptions{IfNotExist: !replace})
	// gcerrors.Code will not do: it takes each error with "301" in its text, as in a request's ID, for a missing
	// bucket.
	var httpErr interface{ HTTPStatusCode() int }
	if !errors.As(err, &httpErr) {
		return err
	}
	if status := httpErr.HTTPStatusCode(); status == http.StatusPreconditionFailed || status == http.StatusConflict {
		return fs.ErrExist
	}
	return err
}

// confined keeps the library in a table's directory. The paths come from the table, so whoever can write there could
// otherwise make us read, write or remove any file.
type confined struct {
	store

	// Where the table was made, and where it is; a copy names the original's files, and those prove nothing about it.
	from, to string
}

// within calls use with the path of a file of the table.
func within[T any](c confined, name string, use func(string) (T, error)) (none T, err error) {
	rest, ok := strings.CutPrefix(strings.TrimPrefix(strings.TrimPrefix(name, "file:"), "//"), c.from+"/")
	ok = ok && fs.ValidPath(rest)
	for part := rest; ok && part != "." && filepath.IsAbs(c.to); part = filepath.Dir(part) {
		info, err := os.Lstat(c.to + "/" + part)
		ok = err != nil || info.IsDir() || info.Mode().IsRegular()
	}
	if !ok {
		return none, misleading("%q is outside the table directory or behind a symlink", name)
	}
	return use(c.to + "/" + rest)
}

func (c confined) Open(name string) (iceio.File, error) { return within(c, name, c.store.Open) }

func (c confined) Create(name string) (iceio.FileWriter, error) {
	return within(c, name, c.store.Create)
}

func (c confined) WriteFile(name string, content []byte) error {
	_, err := within(c, name, func(name string) (any, error) { return nil, c.store.WriteFile(name, content) })
	return err
}

func (c confined) Remove(name string) error {
	_, err := within(c, name, func(name string) (any, error) { return nil, c.store.Remove(name) })
	return err
}

func (c confined) ReadFile(name string) ([]byte, error) {
	f, err := c.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, metadataBytesMax+1))
	if len(content) > metadataBytesMax {
		return nil, misleading("%q exceeds the limit of %d bytes", name, metadataBytesMax)
	}
	return content, err
}
