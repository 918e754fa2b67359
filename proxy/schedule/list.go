package schedule

import (
	"context"

	"github.com/google/uuid"

	"github.com/queengate/queengate/wire"
)

// maxPagePayloadBytes limits the payloads of one page.
const maxPagePayloadBytes = 1 << 20

// listSchedules reads a payload only while the total fits $4, which is 0 for a list without payloads.
const listSchedules = `SELECT ` + shownColumns + `, CASE WHEN sum(octet_length(payload)) OVER (ORDER BY name) <= $4 THEN payload END
FROM (SELECT * FROM queengate.schedules WHERE cluster_id = $1 AND name > $2 ORDER BY name LIMIT $3) page ORDER BY name`

// List returns up to limit schedules whose names sort after after. With payloads, the page ends before they exceed
// maxPagePayloadBytes. A payload that cannot be decrypted is left out, so that it does not hide the other schedules.
func (s *Service) List(cluster uuid.UUID, after string, limit int, withPayloads bool) (wire.SchedulePage, error) {
	payloadBytes := 0
	if withPayloads {
		payloadBytes = maxPagePayloadBytes
	}
	page := wire.SchedulePage{Schedules: []wire.Schedule{}}
	err := s.inTurn(cluster, wire.OutcomeNone, func(ctx context.Context) error {
		rows, err := s.pool.Query(ctx, listSchedules, cluster, after, limit+1, payloadBytes)
		if err != nil {
			return err
		}
		defer rows.Close()
		for rows.Next() {
			var encrypted []byte
			found, err := scanSchedule(rows, &encrypted)
			if err != nil {
				return err
			}
			if n := len(page.Schedules); n == limit || n > 0 && withPayloads && encrypted == nil {
				page.NextAfter = &page.Schedules[n-1].Name
				break
			}
			if withPayloads {
				found.Payload, _ = s.decrypt(cluster, found.Name, encrypted) // decrypt logs the error, and Get returns it
			}
			page.Schedules = append(page.Schedules, found)
		}
		return rows.Err()
	})
	return page, err
}
