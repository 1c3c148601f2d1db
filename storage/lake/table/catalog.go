package table

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"path"
	"strconv"
	"strings"
	"unicode"

	"github.com/apache/iceberg-go"
	icecatalog "github.com/apache/iceberg-go/catalog"
	iceio "github.com/apache/iceberg-go/io"
	ice "github.com/apache/iceberg-go/table"

	"github.com/bizra/bizra/internal/periodic"
)

// A catalog knows the latest version of each table.
type catalog interface {
	ice.CatalogIO
	// children returns the tables of a namespace, or the namespaces if there is none.
	children(ctx context.Context, namespace ...string) ([]ice.Identifier, error)
	// prepare makes a table ready for commits, and creates it if it is missing.
	prepare(ctx context.Context, id ice.Identifier, schema *iceberg.Schema, spec *iceberg.PartitionSpec,
		properties iceberg.Properties) error
}

// noRetry hides ice.ErrCommitFailed from the library, which would add the same rows again on top of the other writer's.
type noRetry struct{ ice.CatalogIO }

func (c noRetry) CommitTable(
	ctx context.Context, id ice.Identifier, needs []ice.Requirement, updates []ice.Update,
) (ice.Metadata, string, error) {
	metadata, location, err := c.CatalogIO.CommitTable(ctx, id, needs, updates)
	if errors.Is(err, ice.ErrCommitFailed) {
		err = ErrConflict
	}
	return metadata, location, err
}

// server is a REST catalog.
type server struct{ icecatalog.Catalog }

func (s server) children(ctx context.Context, namespace ...string) (ids []ice.Identifier, err error) {
	if len(namespace) == 0 {
		return s.ListNamespaces(ctx, nil)
	}
	for id, err := range s.ListTables(ctx, namespace) {
		if err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, nil
}

func (s server) prepare(
	ctx context.Context,
	id ice.Identifier,
	schema *iceberg.Schema,
	spec *iceberg.PartitionSpec,
	properties iceberg.Properties,
) error {
	if _, err := s.LoadTable(ctx, id); !errors.Is(err, icecatalog.ErrNoSuchTable) {
		return err
	}

	// The namespace may exist, and we may lack the right to create one. That matters only if the table cannot be
	// created.
	namespaceErr := s.CreateNamespace(ctx, id[:1], iceberg.Properties{})
	_, err := s.CreateTable(ctx, id, schema, icecatalog.WithPartitionSpec(spec), icecatalog.WithProperties(properties))
	if err == nil || errors.Is(err, icecatalog.ErrTableAlreadyExists) {
		return nil
	}
	return errors.Join(err, namespaceErr)
}

// files is a catalog without a server. The library's Hadoop catalog neither syncs nor commits atomically on S3.
type files struct {
	root  string
	store func(context.Context) store
}

func (f files) dir(id ice.Identifier) string {
	return strings.Join(append([]string{f.root}, id...), "/")
}

// newest returns the number and the file of a table's latest version, or 0.
func (f files) newest(ctx context.Context, id ice.Identifier) (version int, file string, err error) {
	names, err := f.store(ctx).list(ctx, f.dir(id)+"/metadata", "v")
	for _, name := range names {
		number, _, _ := strings.Cut(name[1:], ".")
		if n, err := strconv.Atoi(number); err == nil && strings.Contains(name, ".metadata.json") {
			version = max(version, n)
		}
	}
	// Engines prefer this name to others with the same number. If only another exists, such as a compressed one, the
	// table cannot be loaded.
	return version, fmt.Sprintf("%s/metadata/v%d.metadata.json", f.dir(id), version), err
}

func (f files) children(ctx context.Context, namespace ...string) (ids []ice.Identifier, err error) {
	names, err := f.store(ctx).list(ctx, f.dir(namespace), "")
	for _, name := range names {
		id := ice.Identifier{name}
		if len(namespace) > 0 {
			id = ice.Identifier{namespace[0], name}
			if version, _, err := f.newest(ctx, id); err != nil {
				return nil, err
			} else if version == 0 {
				continue
			}
		}
		ids = append(ids, id)
	}

	return ids, err
}

func (f files) load(ctx context.Context, id ice.Identifier) (*ice.Table, int, error) {
	version, file, err := f.newest(ctx, id)
	if err != nil {
		return nil, 0, err
	} else if version == 0 {
		return nil, 0, icecatalog.ErrNoSuchTable
	}

	content, err := f.read(ctx, id, file)
	if err != nil {
		return nil, 0, err
	}

	metadata, err := ice.ParseMetadataBytes(content)
	if err != nil {
		return nil, 0, err
	}

	open := func(ctx context.Context) (iceio.IO, error) {
		return confined{f.store(ctx), metadata.Location(), f.dir(id)}, nil
	}
	return ice.New(id, metadata, file, open, f), version, plainKeys(json.NewDecoder(bytes.NewReader(content)), false)
}

func (f files) read(ctx context.Context, id ice.Identifier, file string) ([]byte, error) {
	return confined{f.store(ctx), f.dir(id), f.dir(id)}.ReadFile(file)
}

// plainKeys refuses valid JSON that parsers read in different ways. Go takes the last of two equal keys and ignores
// their case; engines do not.
func plainKeys(d *json.Decoder, anyCase bool) error {
	first, err := d.Token()
	if _, nested := first.(json.Delim); !nested {
		return err
	}

	for seen := map[string]bool{}; d.More() && err == nil; {
		var key string
		if first == json.Delim('{') {
			token, _ := d.Token() // the next call repeats an error
			key, _ = token.(string)
			notLower := func(r rune) bool { return r > 'z' || unicode.IsUpper(r) }
			wrongCase := !anyCase && strings.ContainsFunc(key, notLower)
			if seen[key] || wrongCase {
				return misleading("its metadata key %.100q is duplicated or has the wrong case", key)
			}
			seen[key] = true
		}
		err = plainKeys(d, key == "properties" || key == "summary" || key == "refs")
	}

	if err == nil {
		_, err = d.Token()
	}
	return err
}

// CheckLocation returns an error unless an engine that is given the table's location finds this version or a later one,
// and the same files. With moved, the engine is expected to look for a copied table's files in the copy.
func (t *Table) CheckLocation(ctx context.Context, moved bool) (err error) {
	defer t.lake.explain(&err, "check "+t.Location())

	f, ours := t.lake.catalog.(files)
	if !ours {
		return nil
	} else if !moved && t.ice.Location() != t.Location() {
		return fmt.Errorf("it was created in %q, and query engines read the files from there. If your engine is "+
			"configured for the new location, add --moved",
			t.ice.Location())
	}

	id := t.ice.Identifier()
	loaded := 0
	if _, err := fmt.Sscanf(path.Base(t.ice.MetadataLocation()), "v%d", &loaded); err != nil {
		return err
	}

	for tries := 1; ; tries++ {
		hint, err := f.read(ctx, id, f.dir(id)+"/metadata/version-hint.text")
		newest, _, listErr := f.newest(ctx, id)
		n, _ := strconv.Atoi(string(hint))

		// An export may have committed since t was loaded.
		if string(hint) == strconv.Itoa(n) && n >= loaded && n <= newest && n > newest-versionsKept {
			return nil
		}

		// An export writes the hint just after its commit.
		if n < 1 || n >= loaded || tries == hintTries || periodic.Sleep(ctx, hintPause) != nil {
			return errors.Join(fmt.Errorf("version-hint.text points to version %.20q instead of the latest, %d. "+
				"Either an export was killed or someone modified the file: export and verify again",
				hint, newest), err, listErr)
		}
	}
}

func (f files) LoadTable(ctx context.Context, id ice.Identifier) (*ice.Table, error) {
	t, _, err := f.load(ctx, id)
	return t, err
}

// prepare creates the table unless it exists. It refuses a location to which it could not write safely.
func (f files) prepare(
	ctx context.Context,
	id ice.Identifier,
	schema *iceberg.Schema,
	spec *iceberg.PartitionSpec,
	properties iceberg.Properties,
) error {
	dir := f.dir(id)
	if u, err := url.Parse(dir); err != nil || u.JoinPath().String() != dir || strings.ContainsAny(dir, "#?") {
		return fmt.Errorf("the Iceberg library treats %q as a URL and would write elsewhere: use an ASCII path "+
			"without spaces, #, ? or %%, or create a symlink whose path meets these rules",
			f.dir(id))
	}

	if strings.HasPrefix(f.root, "s3://") {
		// A server with conditional writes refuses the probe the second time at the latest.
		probe := func() error { return f.store(ctx).publish(ctx, f.root+"/.conditional-put", []byte("probe"), false) }
		err := probe()
		if err == nil {
			err = probe()
		}
		if err == nil {
			return errors.New("the S3 server ignores If-None-Match, so two writers could both commit: " +
				"use a server with conditional writes, or a REST catalog")
		} else if !errors.Is(err, fs.ErrExist) {
			return err
		}
	}

	t, err := f.LoadTable(ctx, id)
	if errors.Is(err, icecatalog.ErrNoSuchTable) {
		var metadata ice.Metadata
		metadata, err = ice.NewMetadata(schema, spec, ice.UnsortedSortOrder, f.dir(id), properties)
		if err == nil {
			_, err = f.publish(ctx, id, 1, metadata)
		}
	} else if err == nil && t.Location() != f.dir(id) {
		err = fmt.Errorf(
			"the table was created in %s, and Iceberg paths are absolute: write to it there, or start a new lake",
			t.Location())
	}

	// A conflict means that another writer has created the table, which is as good.
	if err == nil || errors.Is(err, ErrConflict) {
		_, err = f.hint(ctx, id)
	}
	return err
}

func (f files) CommitTable(
	ctx context.Context, id ice.Identifier, needs []ice.Requirement, updates []ice.Update,
) (ice.Metadata, string, error) {
	base, version, err := f.load(ctx, id)
	if err != nil {
		return nil, "", err
	}

	for _, need := range needs {
		if need.Validate(base.Metadata()) != nil {
			return nil, "", ErrConflict
		}
	}

	metadata, err := ice.UpdateTableMetadata(base.Metadata(), updates, base.MetadataLocation())
	if err != nil {
		return nil, "", err
	}

	file, err := f.publish(ctx, id, version+1, metadata)
	if err != nil {
		return nil, "", err
	}

	newest, err := f.hint(ctx, id)
	if newest > version+versionsKept {
		// Old versions are removed. If this process stood still for long, its number may have been free for that
		// reason.
		return nil, "", ErrConflict
	}

	return metadata, file, err
}

// publish commits a version.
func (f files) publish(
	ctx context.Context, id ice.Identifier, version int, metadata ice.Metadata,
) (file string, err error) {
	file = fmt.Sprintf("%s/metadata/v%d.metadata.json", f.dir(id), version)
	content, err := json.Marshal(metadata)
	if err == nil {
		_, err = within(confined{nil, f.dir(id), f.dir(id)}, file, func(string) (any, error) {
			return nil, f.store(ctx).publish(ctx, file, content, false)
		})
	}

	if errors.Is(err, fs.ErrExist) {
		err = ErrConflict
	}
	return file, err
}

// hint points engines to the latest version, and returns it. It looks again after writing, because it may have replaced
// a newer hint.
func (f files) hint(ctx context.Context, id ice.Identifier) (int, error) {
	file := f.dir(id) + "/metadata/version-hint.text"
	for {
		version, _, err := f.newest(ctx, id)
		if err != nil {
			return 0, err
		}

		want := strconv.Itoa(version)
		if have, err := f.read(ctx, id, file); err == nil && string(have) == want {
			return version, nil
		}
		if err := f.store(ctx).publish(ctx, file, []byte(want), true); err != nil {
			return 0, err
		}
		if again, _, err := f.newest(ctx, id); err != nil || again == version {
			return version, err
		}
	}
}
