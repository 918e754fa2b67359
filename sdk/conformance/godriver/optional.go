package main

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/queengate/queengate/client"
	"github.com/queengate/queengate/wire"
)

// runOptional runs the operations that some other SDK lacks.
func (s *session) runOptional(ctx context.Context) (_ any, err error) {
	c, ephemeral := s.c, s.c.Ephemeral(s.Queue)
	switch s.Op {
	case "deleteQueue":
		_, err = c.DeleteQueue(ctx, s.Queue)
	case "deleteGroup":
		_, err = c.DeleteGroup(ctx, s.Group, s.Queue)
	case "seek":
		err = c.Seek(ctx, s.Group, s.Queue, s.Partition, client.Position{Time: s.Item.At, End: s.Item.At.IsZero()})
	case "deadLetterPopped":
		m, stored := s.lastPopped(), new(client.StoredMessage)
		stored.PartitionID, stored.TransactionID, stored.Offset = m.PartitionID, m.TransactionID, m.Offset
		_, err = c.DeadLetterMessage(ctx, stored, s.Group, "by hand", true)
	case "redrive":
		_, err = c.Redrive(ctx, client.RedriveRequest{DeadLetterFilter: client.DeadLetterFilter{Queue: s.Queue}})
	case "cancelRedrive":
		_, err = c.CancelRedrive(ctx, s.Key)
	case "ephemeralPush":
		err = ephemeral.Push(ctx, "", s.Value)
	case "ephemeralPop":
		messages, err := ephemeral.Pop(ctx, client.EphemeralPopOptions{Group: s.Group})
		s.ephemeral.Store(&messages)
		return each(messages, func(m wire.EphemeralMessage) object { return object{"data": m.Payload} }), err
	case "ephemeralAck":
		_, err = ephemeral.Ack(ctx, s.Group, *s.ephemeral.Load()...)
	case "ephemeralConfigure":
		_, err = ephemeral.Configure(ctx, wire.EphemeralOptions{MaxLength: s.Count, LeaseSeconds: 3600})
	case "ephemeralReset":
		_, err = ephemeral.Reset(ctx)
	case "ephemeralDelete":
		_, err = ephemeral.Delete(ctx)
	case "registerStream":
		_, err = c.RegisterStream(ctx, wire.StreamRegistration{Name: s.Name, SourceQueue: s.Queue, ConfigHash: s.Key, Reset: true})
	case "deleteStream":
		_, err = c.DeleteStream(ctx, s.Name)
	case "cycle", "claim":
		return s.runStream(ctx)
	default:
		err = fmt.Errorf("unknown op %q", s.Op)
	}
	return nil, err
}

func (s *session) runStream(ctx context.Context) (any, error) {
	stream, err := s.c.Stream(ctx, s.Name)
	if err != nil {
		return nil, err
	}
	if s.Op == "cycle" {
		_, err := stream.Cycle(*s.popped.Load()).Push(s.toItem(s.Item)).Commit(ctx)
		return nil, err
	}
	stream.Group = s.Group
	claimed, err := stream.Claim(ctx, uuid.MustParse(s.lastPopped().PartitionID))
	return claimed.Partitions, err
}
