//go:build system || long

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/queengate/queengate/internal/testkit"
)

// partitionOwners follows which member of a group owns each partition.
type partitionOwners struct {
	k      *kafkaCluster
	mu     sync.Mutex
	owners map[int32]int
}

// join starts member id, which commits what it reads before it gives a partition up.
func (o *partitionOwners) join(group string, id int, read *atomic.Int64, opts ...kgo.Opt) (leave func()) {
	follow := func(owned bool) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
			o.mu.Lock()
			defer o.mu.Unlock()
			for _, p := range topics["t"] {
				if other, taken := o.owners[p]; owned && taken {
					o.k.Errorf("%s: members %d and %d both own partition %d", group, other, id, p)
				}
				if delete(o.owners, p); owned {
					o.owners[p] = id
				}
			}
		}
	}
	client := o.k.dial(o.k.c.consume, append(opts, kgo.ConsumerGroup(group), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(follow(true)), kgo.OnPartitionsRevoked(follow(false)), kgo.OnPartitionsLost(follow(false)))...)
	ctx, stop := context.WithCancel(o.k.ctx)
	var polling sync.WaitGroup
	polling.Go(func() {
		for ctx.Err() == nil {
			if records := client.PollFetches(ctx).Records(); len(records) > 0 {
				read.Add(int64(len(records)))
				// A cooperative member consumes during a rebalance, and may have to commit again in the next generation.
				for client.CommitRecords(o.k.ctx, records...) != nil && ctx.Err() == nil {
					client.AllowRebalance()
				}
			}
			client.AllowRebalance()
		}
	})
	leave = sync.OnceFunc(func() {
		stop()
		polling.Wait()
		client.Close()
	})
	o.k.Cleanup(leave)
	return leave
}

// await waits until the group is stable, with all partitions spread over its members.
func (o *partitionOwners) await(group string, members, partitions int) {
	o.k.Helper()
	testkit.Eventually(o.k, 2*time.Minute, fmt.Sprint(members, " members in ", group), func() bool {
		g, busy := o.k.describe(group), map[int]bool{}
		o.mu.Lock()
		defer o.mu.Unlock()
		for _, id := range o.owners {
			busy[id] = true
		}
		return g.State == "Stable" && len(g.Members) == members && len(busy) == members && len(o.owners) == partitions
	})
}

// Members that join and leave at the same time are never lost, and never share a partition.
func kafkaRebalances(k *kafkaCluster) {
	const partitions, members = 12, 8
	k.create("t", partitions)
	produced := int64(0)
	for group, balancer := range map[string]kgo.GroupBalancer{"eager": kgo.RangeBalancer(), "cooperative": kgo.CooperativeStickyBalancer()} {
		var read atomic.Int64
		o := &partitionOwners{k: k, owners: map[int32]int{}}
		settle := func(members int) {
			o.await(group, members, partitions)
			for p := range int32(partitions) {
				k.fill("t", p, 2)
			}
			produced += 2 * partitions
			testkit.Eventually(k, time.Minute, "the commits of "+group, func() bool { return k.committed(group) == produced })
		}
		var leaves []func()
		for id := range members {
			leaves = append(leaves, o.join(group, id, &read, kgo.Balancers(balancer)))
		}
		settle(members)
		k.wantCode("delete a group with members", kafkaRequest[*kmsg.DeleteGroupsResponse](k, k.client, &kmsg.DeleteGroupsRequest{Groups: []string{group}}).Groups[0].ErrorCode, kerr.NonEmptyGroup)
		if listed := k.c.call(k, "GET", "/api/v1/consumer-groups", nil).body; !bytes.Contains(listed, []byte(`"kafka":{"state":"Stable","members":8}`)) {
			k.Errorf("the list of groups lacks the Kafka members: %s", listed)
		}
		before := read.Load()
		for id, leave := range leaves[:members/2] {
			go leave()
			if id%2 == 0 {
				leaves = append(leaves, o.join(group, members+id, &read, kgo.Balancers(balancer)))
			}
		}
		for _, leave := range leaves[:members/2] {
			leave()
		}
		settle(members/2 + members/4)
		if got := read.Load() - before; got != 2*partitions {
			k.Errorf("%s: after the rebalance the group read %d records, want only the %d new ones", group, got, 2*partitions)
		}
		for _, leave := range leaves {
			leave()
		}
	}
}

func kafkaStaticMembers(k *kafkaCluster) {
	k.create("t", 2)
	var read atomic.Int64
	o := &partitionOwners{k: k, owners: map[int32]int{}}
	generation := func() (n int) {
		k.ok(k.c.db.QueryRow(k.ctx, `SELECT generation FROM queen.kafka_groups WHERE name = 'static'`).Scan(&n))
		return n
	}
	join := func(id int) func() {
		return o.join("static", id, &read, kgo.InstanceID(fmt.Sprint("pod-", id)), kgo.Balancers(kgo.RangeBalancer()))
	}
	leaves := []func(){join(0), join(1)}
	o.await("static", 2, 2)
	before := generation()
	for id, leave := range leaves { // one of them leads
		leave()
		join(id)
		o.await("static", 2, 2)
	}
	if after := generation(); after != before {
		k.Errorf("restarts took the group from generation %d to %d", before, after)
	}
}

func kafkaGenerationsFenceCommits(k *kafkaCluster) {
	k.create("t", 1)
	k.fill("t", 0, 3)
	join := func(id string) *kmsg.JoinGroupResponse {
		return kafkaRequest[*kmsg.JoinGroupResponse](k, k.client, &kmsg.JoinGroupRequest{
			Group: "fenced", MemberID: id, SessionTimeoutMillis: 300_000, RebalanceTimeoutMillis: 300_000, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
		})
	}
	first := join("")
	k.wantCode("the first join", first.ErrorCode, kerr.MemberIDRequired)
	id, generation := first.MemberID, join(first.MemberID).Generation
	k.wantCode("commit before the assignment", k.commit("fenced", id, generation, "t", 1), kerr.RebalanceInProgress)
	k.wantCode("sync", kafkaRequest[*kmsg.SyncGroupResponse](k, k.client, &kmsg.SyncGroupRequest{Group: "fenced", MemberID: id, Generation: generation}).ErrorCode, nil)
	k.wantCode("commit", k.commit("fenced", id, generation, "t", 1), nil)
	k.wantCode("commit of an old generation", k.commit("fenced", id, generation-1, "t", 2), kerr.IllegalGeneration)
	k.wantCode("commit of another member", k.commit("fenced", "other", generation, "t", 2), kerr.UnknownMemberID)
	k.wantCode("commit from outside", k.commit("fenced", "", -1, "t", 2), kerr.UnknownMemberID)

	// The member's session ends. A newcomer need not wait for it, and it can commit no more.
	k.c.exec(k.T, `UPDATE queen.kafka_members SET expires_at = now() WHERE id = $1`, id)
	k.wantCode("commit after the session", k.commit("fenced", id, generation, "t", 3), kerr.UnknownMemberID)
	if next := join(join("").MemberID); next.ErrorCode != 0 || len(next.Members) != 1 {
		k.Errorf("the next generation: %+v", next)
	}
	heartbeat := kafkaRequest[*kmsg.HeartbeatResponse](k, k.client, &kmsg.HeartbeatRequest{Group: "fenced", MemberID: id, Generation: generation})
	if k.wantCode("heartbeat after the session", heartbeat.ErrorCode, kerr.UnknownMemberID); k.committed("fenced") != 1 {
		k.Errorf("the committed offset is %d, want 1", k.committed("fenced"))
	}
}
