package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/storage/backup"
)

// Reading of tiles and checkpoints (c2sp.org/tlog-tiles). It uses the state that this node has applied, because
// clients verify everything with a checkpoint.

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

func (s *Server) getCheckpoint(r *http.Request, _ args) (*reply, error) {
	return s.withViewInSlot(r.Context(), Stale, func(_ context.Context, v view) (*reply, error) {
		seal, note, err := v.LatestCertificate()
		if err != nil {
			return nil, fmt.Errorf("read the checkpoint: %w", err)
		}
		if seal == nil {
			return nil, failf(http.StatusNotFound,
				"The region has no certificate yet. The first one is issued when a quorum of regions "+
					"cosigns a checkpoint. Check /v1/status to see which regions have not voted.")
		}
		note = certificate.WithWitnesses(note, s.backend.Witnessed(seal.Body())...)
		return &reply{status: http.StatusOK, media: mediaNote, body: note, header: cacheHeader(cacheRevalidate)}, nil
	})
}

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

func (s *Server) getHashTile(r *http.Request, a args) (*reply, error) {
	t, err := parseTile("tile/" + a["path"])
	if err != nil {
		return nil, err
	}
	if t.L < 0 { // an encoded slash leads here, past the role that entries need
		return nil, failf(http.StatusNotFound, "Entries are at /tile/entries/<number>, without encoded slashes.")
	}
	return s.withViewInSlot(r.Context(), Stale, func(_ context.Context, v view) (*reply, error) {
		return tileReply(r, v, t, cachePublicImmutable)
	})
}

func (s *Server) getEntryTile(r *http.Request, a args) (*reply, error) {
	t, err := parseTile("tile/entries/" + a["path"])
	if err != nil {
		return nil, err
	}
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

// readLargeReply returns a long reply. The memory for those that are being sent is limited.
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

func parseTile(path string) (tlog.Tile, error) {
	t, err := torchwood.ParseTilePath(path)
	// The parser also accepts tile/data/, another standard's name for bundles.
	if err != nil || torchwood.TilePath(t) != path {
		return t, failf(http.StatusNotFound,
			"Invalid tile path %q: c2sp.org/tlog-tiles defines /tile/<level>/<number>[.p/<width>] and "+
				"/tile/entries/<number>[.p/<width>], with numbers in groups of three digits, such as x001/067.",
			format.Truncate("/"+path, 80))
	}
	return t, nil
}

func tileReply(r *http.Request, v view, t tlog.Tile, cache string) (*reply, error) {
	data, err := v.Ledger().Tile(t)
	if errors.Is(err, merkle.ErrOutOfRange) {
		return nil, failf(http.StatusNotFound,
			"The ledger on this node has only %d entries, which is not enough for this tile.",
			v.size)
	}
	if err != nil {
		return nil, fmt.Errorf("read a tile: %w", err)
	}

	certified, err := v.CertifiedSize()
	if err != nil {
		return nil, fmt.Errorf("read the checkpoint: %w", err)
	}

	rep := &reply{status: http.StatusOK, media: mediaTile, body: data, header: map[string]string{}}
	if len(v.generations) > 0 && !r.URL.Query().Has(wire.GenerationParam) { // this URL may have had other content
		certified = min(certified, v.generations[0].Kept)
	}
	if entriesCoveredBy(t) <= certified {
		rep.header = cacheHeader(cache)
	}
	return rep, nil
}

// entriesCoveredBy returns the number of entries that a tile needs. The ledger has the tile, so nothing overflows.
func entriesCoveredBy(t tlog.Tile) int64 {
	return (t.N*torchwood.TileWidth + int64(t.W)) << uint(torchwood.TileHeight*max(t.L, 0))
}

// withBulkReadSlot reads many entries or texts from a view. Only some requests may do that at the same time.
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

// reportBackup records when `bizra ledger backup` has last brought a backup up to date.
func (s *Server) reportBackup(r *http.Request, _ args) (*reply, error) {
	if http.NewCrossOriginProtection().Check(r) != nil { // the request has no signature, and may need no token
		return nil, failf(http.StatusForbidden, "Backups cannot be reported from a website. Run `bizra ledger backup`.")
	}

	// A report silences the alert for missing backups, so not every reader may send one.
	who, hasCredential := principalOf(r).Identity()
	if hasCredential && who.Role < auth.Operator && who.Name != wire.BackupReporter {
		return nil, failf(http.StatusForbidden, "Only operators and the reader named %[1]q can report a backup. "+
			"Ask an operator of the region to run `bizra access token --name %[1]s --role reader`.",
			wire.BackupReporter)
	}

	s.metrics.lastBackup.SetToCurrentTime()
	return jsonReply(struct{}{}, nil)
}
