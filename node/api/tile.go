package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"filippo.io/torchwood"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
)

// This file serves tiles and checkpoints (c2sp.org/tlog-tiles). Stale reads are enough, because clients verify
// everything against a checkpoint.

const (
	mediaNote = "text/plain; charset=utf-8"
	mediaTile = "application/octet-stream"
	// Within a generation, certified entries never change.
	cachePublicImmutable  = "public, max-age=31536000, immutable"
	cachePrivateImmutable = "private, max-age=31536000, immutable"
	// There may be a new checkpoint at any moment.
	cacheRevalidate = "no-cache"
)

func cacheHeader(control string) map[string]string {
	return map[string]string{"Cache-Control": control}
}

// getCheckpoint handles GET /checkpoint. It returns the latest certificate as a signed note, with the cosignatures of
// outside witnesses.
func (s *Server) getCheckpoint(r *http.Request, _ args) (*reply, error) {
	return s.withViewInSlot(r.Context(), Stale, func(_ context.Context, v view) (*reply, error) {
		unsigned, note, err := v.LatestCertificate()
		if err != nil {
			return nil, fmt.Errorf("read the checkpoint: %w", err)
		}
		if unsigned == nil {
			return nil, failf(http.StatusNotFound,
				"The region has no certificate yet. The first one is issued when a quorum of regions "+
					"cosigns a checkpoint. Check /v1/status to see which regions have not voted.")
		}
		note = certificate.WithWitnesses(note, s.backend.Witnessed(unsigned.Body())...)
		return &reply{status: http.StatusOK, media: mediaNote, body: note, header: cacheHeader(cacheRevalidate)}, nil
	})
}

// getDocument handles GET /v1/documents/{id}. It returns the canonical federation document with a digest.
func (s *Server) getDocument(r *http.Request, a args) (*reply, error) {
	return s.withViewInSlot(r.Context(), Stale, func(context.Context, view) (*reply, error) {
		digest := a.digest()
		text, err := s.backend.Document(digest)
		if err != nil {
			return nil, err
		}
		return &reply{
			status: http.StatusOK, media: wire.MediaJSON, body: text, header: cacheHeader(cachePublicImmutable),
		}, nil
	})
}

// getHashTile handles GET /tile/{path}. It returns a tile of Merkle tree hashes.
func (s *Server) getHashTile(r *http.Request, a args) (*reply, error) {
	t, err := parseTile("tile/" + a["path"])
	if err != nil {
		return nil, err
	}

	// A path such as /tile/entries%2F000 matches this route, and would bypass the reader role that entries need.
	if t.L < 0 {
		return nil, failf(http.StatusNotFound, "Entries are at /tile/entries/<number>, without encoded slashes.")
	}
	return s.withViewInSlot(r.Context(), Stale, func(_ context.Context, v view) (*reply, error) {
		return tileReply(r, v, t, cachePublicImmutable)
	})
}

// getEntryTile handles GET /tile/entries/{path}. It returns a tile of entries, compressed if the client accepts gzip.
func (s *Server) getEntryTile(r *http.Request, a args) (*reply, error) {
	t, err := parseTile("tile/entries/" + a["path"])
	if err != nil {
		return nil, err
	}

	// Entries need the reader role, so shared caches may store them only if the node is open to everyone.
	cache := cachePrivateImmutable
	if s.cfg.Open {
		cache = cachePublicImmutable
	}

	return s.readLargeReply(r, func(v view) (*reply, error) {
		rep, err := tileReply(r, v, t, cache)
		if err != nil {
			return nil, err
		}

		rep.header["Vary"] = "Accept-Encoding"
		if acceptsGzip(r) {
			rep.header["Content-Encoding"] = "gzip"
			rep.body = backup.Compress(rep.body)
		}
		return rep, nil
	})
}

// acceptsGzip reports whether Accept-Encoding names gzip, with a weight above zero (RFC 9110 §12.5.3).
func acceptsGzip(r *http.Request) bool {
	for item := range strings.SplitSeq(strings.ToLower(r.Header.Get("Accept-Encoding")), ",") {
		coding, weight, weighted := strings.Cut(item, ";")
		if strings.TrimSpace(coding) == "gzip" {
			return !weighted || strings.ContainsAny(weight, "123456789")
		}
	}
	return false
}

// readLargeReply builds a large reply in a bulk read slot. It reserves the reply's size in [Config.BundlesBytesMax]
// until the reply is sent, so that slow clients cannot exhaust the node's memory.
func (s *Server) readLargeReply(r *http.Request, read func(v view) (*reply, error)) (*reply, error) {
	return s.withBulkReadSlot(r, Stale, func(v view) (*reply, error) {
		rep, err := read(v)
		if err != nil {
			return nil, err
		}

		rep.release, err = s.bundles.acquire(r.Context(), int64(len(rep.body)))
		if err != nil {
			return nil, err
		}
		return rep, nil
	})
}

// parseTile parses the canonical path of a tile, or returns status 404.
func parseTile(path string) (tlog.Tile, error) {
	t, err := torchwood.ParseTilePath(path)
	// The parser also accepts tile/data/, another standard's name for entry tiles. Allow only the canonical path.
	if err != nil || torchwood.TilePath(t) != path {
		return t, failf(http.StatusNotFound,
			"Invalid tile path %q: c2sp.org/tlog-tiles defines /tile/<level>/<number>[.p/<width>] and "+
				"/tile/entries/<number>[.p/<width>], with numbers in groups of three digits, such as x001/067.",
			format.Truncate("/"+path, 80))
	}
	return t, nil
}

// tileReply returns the reply with a tile. It gets the Cache-Control value cache only if all entries under the tile are
// certified, because only those never change.
func tileReply(r *http.Request, v view, t tlog.Tile, cache string) (*reply, error) {
	data, err := v.Ledger().Tile(t)
	if errors.Is(err, merkle.ErrOutOfRange) {
		return nil, failf(http.StatusNotFound,
			"The ledger on this node has only %s, which is not enough for this tile.",
			format.Count(v.size, "entry", "entries"))
	}
	if err != nil {
		return nil, fmt.Errorf("read a tile: %w", err)
	}

	certified, err := v.CertifiedSize()
	if err != nil {
		return nil, fmt.Errorf("read the checkpoint: %w", err)
	}

	rep := &reply{status: http.StatusOK, media: mediaTile, body: data, header: map[string]string{}}

	// After a recovery, a URL without a generation may have had other content, unless all generations share the
	// entries.
	if len(v.generations) > 0 && !r.URL.Query().Has(wire.GenerationParam) {
		certified = min(certified, v.generations[0].Kept)
	}
	if entriesCoveredBy(t) <= certified {
		rep.header = cacheHeader(cache)
	}
	return rep, nil
}

// entriesCoveredBy returns the ledger size from which a tile exists. The caller has read the tile, so nothing
// overflows.
func entriesCoveredBy(t tlog.Tile) int64 {
	return (t.N*torchwood.TileWidth + int64(t.W)) << uint(torchwood.TileHeight*max(t.L, 0))
}

// withBulkReadSlot calls read, which reads many entries or attachments from a view. It waits while [bulkReadsMax] such
// reads are in progress.
func (s *Server) withBulkReadSlot(r *http.Request, c Consistency, read func(v view) (*reply, error)) (*reply, error) {
	return s.withViewInSlot(r.Context(), c, func(ctx context.Context, v view) (*reply, error) {
		select {
		case s.bulkReadSlots <- struct{}{}:
			defer func() { <-s.bulkReadSlots }()
			return read(v)
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	})
}

// reportBackup handles POST /v1/backups. It records in a metric that `bizra ledger backup` has brought a backup up to
// date.
func (s *Server) reportBackup(r *http.Request, _ args) (*reply, error) {
	return recordReport(r, s.metrics.lastBackup)
}

// reportAudit handles POST /v1/audits/{source}/{result}, which `bizra ledger audit --report` sends.
func (s *Server) reportAudit(r *http.Request, a args) (*reply, error) {
	return recordReport(r, s.metrics.lastAudit.WithLabelValues(a["source"], a["result"]))
}

// checkDisk handles POST /v1/disk-checks/{id}, with which `bizra ledger audit --report` begins.
func (s *Server) checkDisk(r *http.Request, a args) (*reply, error) {
	if err := checkReporter(r); err != nil {
		return nil, err
	}
	return jsonReply(s.backend.CheckDisk(r.Context(), a[idParam]))
}

// recordReport sets a metric to the current time, if the sender may report backups and audits.
func recordReport(r *http.Request, timestamp prometheus.Gauge) (*reply, error) {
	if err := checkReporter(r); err != nil {
		return nil, err
	}

	timestamp.SetToCurrentTime()
	return jsonReply(struct{}{}, nil)
}

// checkReporter returns an error unless the sender may report backups and audits.
func checkReporter(r *http.Request) error {
	// The request has no signature and may need no token, so a form on another website could send it.
	if http.NewCrossOriginProtection().Check(r) != nil {
		return failf(http.StatusForbidden, "Backups and audits cannot be reported from a website.")
	}

	// A report silences an alert, so not every reader may send one.
	who, hasCredential := principalOf(r).Identity()
	if hasCredential && who.Role < auth.Operator && who.Name != wire.BackupReporter {
		return failf(http.StatusForbidden, "Only operators and the reader named %[1]q can report a backup or an "+
			"audit. Ask an operator of the region to run `bizra access token --name %[1]s --role reader`.",
			wire.BackupReporter)
	}
	return nil
}
