package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	icecatalog "github.com/apache/iceberg-go/catalog"
	_ "github.com/apache/iceberg-go/catalog/rest" // registers http:// and https://
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/io/gocloud/blobfs"
	ice "github.com/apache/iceberg-go/table"
)

var (
	// ErrConflict means that somebody else has committed since the table was loaded.
	ErrConflict = errors.New("another writer has changed the table")
	// ErrNotFound means that the lake has no table of that name.
	ErrNotFound = icecatalog.ErrNoSuchTable
	// ErrSchema means that the table's columns are not those that the caller expects.
	ErrSchema = errors.New("the table has a different schema")
	// ErrMisleading means that the table's metadata could make an engine show other rows than Scan, or touch files that
	// are not the table's.
	ErrMisleading = errors.New("the table would return misleading results")

	secretOption = regexp.MustCompile(`(?i)secret|token$|credential$|password|^header\..*(auth|key)|proxy`)
)

// A Name identifies a table in a lake.
type Name struct{ Namespace, Table string }

// A Lake is a place that holds tables.
type Lake struct {
	catalog catalog
	secrets []string
}

// Open opens a directory, s3://bucket/prefix, or the http(s) address of a REST catalog. The options are Iceberg's
// properties, such as s3.endpoint.
func Open(ctx context.Context, location string, options map[string]string) (_ *Lake, err error) {
	l := &Lake{}
	properties := iceberg.Properties{}
	if endpoint := cmp.Or(os.Getenv("AWS_ENDPOINT_URL_S3"), os.Getenv("AWS_ENDPOINT_URL")); endpoint != "" {
		// The library then puts the bucket into the path, as most servers need.
		properties[iceio.S3EndpointURL] = endpoint
	}

	for key, value := range options {
		properties[key] = value
		if secretOption.MatchString(key) {
			// The last part is a secret by itself, as in "ID:SECRET" and "Bearer SECRET".
			l.secrets = append(l.secrets, value, value[strings.LastIndexAny(value, ": ")+1:])
		}
	}

	regionOrProfile := cmp.Or(os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"), os.Getenv("AWS_PROFILE"))
	if properties[iceio.S3EndpointURL] != "" && regionOrProfile == "" {
		properties[iceio.S3ClientRegion] = properties.Get(iceio.S3ClientRegion, "us-east-1")
	}
	defer l.explain(&err, "open the lake")

	l.catalog, err = openCatalog(ctx, location, properties)
	return l, err
}

func openCatalog(ctx context.Context, location string, properties iceberg.Properties) (catalog, error) {
	if !strings.Contains(location, "://") {
		root, err := filepath.Abs(location)
		d := disk{top: root, sync: (*os.File).Sync}
		for _, err := os.Stat(d.top); os.IsNotExist(err); _, err = os.Stat(d.top) {
			d.top = filepath.Dir(d.top)
		}
		return files{root, func(context.Context) store { return d }}, err
	}

	u, err := url.Parse(location)
	plainURL := err == nil && u.Host != "" && u.User == nil && u.RawQuery == ""
	if !plainURL || !slices.Contains([]string{"s3", "http", "https"}, u.Scheme) {
		return nil, errors.New(
			"specify a directory, s3://BUCKET/PREFIX or the HTTP(S) URL of a REST catalog, and pass secrets as options")
	}
	if u.Scheme != "s3" {
		properties["uri"] = location
		properties["type"] = "rest"
		c, err := icecatalog.Load(ctx, "lake", properties)
		return server{c}, err
	}

	loaded, err := iceio.LoadFS(ctx, properties, location)
	s3, ok := loaded.(*blobfs.FileIO)
	if !ok {
		return nil, cmp.Or(err, errors.ErrUnsupported)
	}

	return files{strings.TrimRight(location, "/"), func(ctx context.Context) store {
		return bucket{blobfs.New(ctx, s3.Bucket, blobfs.DefaultObjectLocationExtractor(u.Host)), "s3://" + u.Host + "/"}
	}}, nil
}

type explained struct {
	error
	text string
}

func (e explained) Error() string { return e.text }
func (e explained) Unwrap() error { return e.error }

// explain adds to an error what was being done, and hides secrets, which a server or the library may repeat.
func (l *Lake) explain(err *error, doing string) {
	if *err == nil {
		return
	}
	text := (*err).Error()
	for _, secret := range l.secrets {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "[secret]")
		}
	}
	*err = explained{*err, doing + ": " + text}
}

// List returns the names of all tables, sorted.
func (l *Lake) List(ctx context.Context) (names []Name, err error) {
	defer l.explain(&err, "list the tables")

	namespaces, err := l.catalog.children(ctx)
	for _, namespace := range namespaces {
		ids, err := l.catalog.children(ctx, namespace...)
		if err != nil {
			return nil, err
		}
		for _, id := range ids {
			names = append(names, Name{id[0], id[len(id)-1]})
		}
	}

	slices.SortFunc(names, func(a, b Name) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Table, b.Table))
	})
	return names, err
}

// Load returns the latest version of a table, or ErrNotFound, or ErrSchema. It writes nothing.
func (l *Lake) Load(ctx context.Context, name Name, schema *arrow.Schema) (*Table, error) {
	return l.load(ctx, name, schema, nil)
}

// LoadAny is like [Lake.Load] for a table with any columns. The result must only be scanned.
func (l *Lake) LoadAny(ctx context.Context, name Name) (*Table, error) {
	return l.load(ctx, name, nil, nil)
}

// Create loads a table to write to it. If there is none, it creates one with the given properties, partitioned by the
// day of the first column that is a timestamp (microseconds, UTC).
func (l *Lake) Create(
	ctx context.Context, name Name, schema *arrow.Schema, properties map[string]string,
) (*Table, error) {
	all := iceberg.Properties{
		ice.PropertyFormatVersion:               "2",
		ice.ParquetCompressionKey:               "zstd",
		ice.ParquetRowGroupSizeBytesKey:         strconv.Itoa(smallFile),
		ice.ManifestMergeEnabledKey:             "true",
		ice.ManifestMinMergeCountKey:            strconv.Itoa(compactEvery),
		ice.MetadataDeleteAfterCommitEnabledKey: "true",
		ice.MetadataPreviousVersionsMaxKey:      strconv.Itoa(versionsKept),
		ice.MaxSnapshotAgeMsKey:                 strconv.FormatInt(snapshotAge.Milliseconds(), 10),
	}

	for _, f := range schema.Fields() {
		// The library's bounds leave out row groups with long strings, so an engine would miss rows.
		if f.Type.ID() == arrow.STRING {
			all[ice.MetricsModeColumnConfPrefix+"."+f.Name] = "counts"
		}
	}

	maps.Copy(all, properties)
	return l.load(ctx, name, schema, all)
}

func (l *Lake) load(
	ctx context.Context, name Name, schema *arrow.Schema, create iceberg.Properties,
) (_ *Table, err error) {
	defer l.explain(&err, "open the table "+name.Namespace+"."+name.Table)

	id := ice.Identifier{name.Namespace, name.Table}
	if slices.ContainsFunc(id, func(s string) bool { return s == "" || s[0] == '.' || strings.ContainsAny(s, `/\`) }) {
		return nil, errors.New("a name must not be empty, start with a dot or contain a slash")
	}

	if schema == nil {
		return l.open(ctx, id, 0)
	}

	want, err := ice.ArrowSchemaToIcebergWithFreshIDs(schema, false)
	if err != nil {
		return nil, err
	}

	clock := slices.IndexFunc(schema.Fields(), func(f arrow.Field) bool { return f.Type.ID() == arrow.TIMESTAMP })
	if clock < 0 {
		return nil, errors.New("the schema has no timestamp column")
	}
	if create != nil {
		source := want.Field(clock)
		spec := iceberg.NewPartitionSpec(iceberg.PartitionField{
			SourceIDs: []int{source.ID},
			FieldID:   iceberg.PartitionDataIDStart,
			Name:      source.Name + "_day",
			Transform: iceberg.DayTransform{},
		})
		if err := l.catalog.prepare(ctx, id, want, &spec, create); err != nil {
			return nil, err
		}
	}

	t, err := l.open(ctx, id, clock)
	if err == nil && columns(t.ice.Schema()) != columns(want) {
		return nil, fmt.Errorf("%w: got columns (%s), want (%s)", ErrSchema, columns(t.ice.Schema()), columns(want))
	}
	return t, err
}

// open loads a table whose timestamp column has the index clock.
func (l *Lake) open(ctx context.Context, id ice.Identifier, clock int) (*Table, error) {
	t, err := l.catalog.LoadTable(ctx, id)
	if err != nil {
		return nil, err
	}
	return &Table{l, ice.New(id, t.Metadata(), t.MetadataLocation(), t.FS, noRetry{l.catalog}), clock}, nil
}

// columns describes a schema without the numbers of its fields, which a catalog chooses.
func columns(schema *iceberg.Schema) string {
	var all []string
	for _, f := range schema.Fields() {
		all = append(all, f.Name+" "+f.Type.String()+map[bool]string{true: " not null"}[f.Required])
	}
	return strings.Join(all, ", ")
}
