package api

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/http"

	"github.com/bizra/bizra/fsm/snapshot"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/sdk/wire"
)

const offsetParam = "offset"

// snapshotRoutes returns the routes from which backups read snapshots. A snapshot contains entries, so they need the
// reader role.
func (s *Server) snapshotRoutes() []route {
	return []route{
		localRoute(s, auth.Reader, "/v1/snapshots", "List this node's snapshots of the region's state",
			s.listSnapshots),
		get(auth.Reader, "/v1/snapshots/{id}", "Get up to 4 MiB of a snapshot", []byte{}, s.getSnapshotPart,
			withPattern(pathID("Snapshot size in entries"), decimalPattern, "a snapshot size"),
			numberParam(offsetParam, "Number of bytes to skip", numberMax)).
			withMediaType(mediaTile).withErrors(http.StatusNotFound),
	}
}

func (s *Server) listSnapshots(context.Context) (wire.Snapshots, error) {
	shown := wire.Snapshots{Snapshots: []wire.Snapshot{}}
	list, err := s.backend.Snapshots().List()
	for i := range list {
		shown.Snapshots = append(shown.Snapshots, wire.Snapshot{
			Size:     list[i].Size,
			Bytes:    list[i].Bytes,
			Document: list[i].Document,
		})
	}
	return shown, err
}

// getSnapshotPart handles GET /v1/snapshots/{id}. It returns up to [wire.SnapshotPartBytes] of a snapshot file, from an
// offset.
func (s *Server) getSnapshotPart(r *http.Request, a args) (*reply, error) {
	return s.readLargeReply(r, func(view) (*reply, error) {
		size, offset := a.number(idParam, 0), a.number(offsetParam, 0)
		if offset == 0 {
			if err := s.checkSnapshot(r.Context(), size); err != nil {
				return nil, err
			}
		}

		file, err := s.backend.Snapshots().Open(size)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, failf(http.StatusNotFound,
				"Snapshot not found on this node. See /v1/snapshots for the latest snapshots.")
		}
		if err != nil {
			return nil, err
		}

		part, err := io.ReadAll(io.NewSectionReader(file, offset, wire.SnapshotPartBytes))
		return &reply{status: http.StatusOK, media: mediaTile, body: part}, errors.Join(err, file.Close())
	})
}

// checkSnapshot returns an error if a snapshot is damaged. The client could not tell which file on which node that is.
func (s *Server) checkSnapshot(ctx context.Context, size int64) error {
	damage := s.backend.Snapshots().RemoveIfDamaged(size)
	if !errors.Is(damage, snapshot.ErrInvalid) {
		return nil // opening the file reports other errors
	}

	s.cfg.Log.Error("removed a damaged snapshot; check the disk", "error", damage)
	status, err := s.backend.Status(ctx)
	if err != nil {
		return err
	}
	return failf(http.StatusNotFound, "Node %s has removed a damaged snapshot (%v). Check its disk, and try again.",
		status.Node, damage)
}
