// Exercises etcd's Go client, including its widely used elections and locks. The output must be the same
// for every server. Given an election name, it leads that election, does its work on the first SIGINT
// and exits on the second.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	"go.etcd.io/etcd/etcdserver/api/v3rpc/rpctypes"
	pb "go.etcd.io/etcd/etcdserver/etcdserverpb"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// The gate searches for these words, so that no retry hides the failure.
func assertSafe(condition bool, message string) {
	if !condition {
		must(fmt.Errorf("SAFETY VIOLATION: %s", message))
	}
}

// Creates a session with a client-chosen lease ID. kube-vip derives its IDs from a name, so half of them are
// negative.
func chosen(client *clientv3.Client, id int64) *concurrency.Session {
	leases := pb.NewLeaseClient(client.ActiveConnection())
	_, err := leases.LeaseGrant(context.Background(), &pb.LeaseGrantRequest{TTL: 10, ID: id})
	must(err)
	session, err := concurrency.NewSession(client, concurrency.WithLease(clientv3.LeaseID(id)))
	must(err)
	return session
}

func lead(client *clientv3.Client, name string) {
	session := chosen(client, -77)
	election := concurrency.NewElection(session, name)
	// Another candidate leads: a cancelled campaign must leave nothing behind.
	soon, giveUp := context.WithTimeout(context.Background(), 300*time.Millisecond)
	fmt.Println("waits", election.Campaign(soon, "given up") != nil)
	giveUp()
	must(election.Campaign(context.Background(), "by key"))
	told := make(chan os.Signal, 1)
	signal.Notify(told, os.Interrupt)
	fmt.Println(election.Key())
	// Another candidate is waiting by now.
	<-told
	must(client.Sync(context.Background()))
	mutex := concurrency.NewMutex(session, "/go/mutex")
	must(mutex.Lock(context.Background()))
	for i := 0; i < 5; i++ {
		abandon(client, 100)
	}
	counted := count(client)
	must(mutex.Unlock(context.Background()))
	must(election.Proclaim(context.Background(), "still by key"))
	fmt.Println("counted", counted)
	<-told
	must(session.Close())
}

// Makes calls and cancels them, as aborted web requests do. They share one connection with all other calls.
func abandon(client *clientv3.Client, calls int) {
	var all sync.WaitGroup
	for i := 0; i < calls; i++ {
		all.Add(1)
		ctx, cancel := context.WithCancel(context.Background())
		time.AfterFunc(time.Duration(i%7)*100*time.Microsecond, cancel)
		go func() {
			defer all.Done()
			client.Get(ctx, "/go/plan")
		}()
	}
	all.Wait()
}

// Four workers increment counters concurrently, each on two of ten keys at a time.
func count(client *clientv3.Client) int {
	var all sync.WaitGroup
	for worker := 0; worker < 4; worker++ {
		all.Add(1)
		go func(worker int) {
			defer all.Done()
			for i := 0; i < 25; i++ {
				one, other := fmt.Sprint("/go/count/", (worker+i)%10), fmt.Sprint("/go/count/", (worker*3+i*7)%10)
				_, err := concurrency.NewSTM(client, func(stm concurrency.STM) error {
					for _, key := range []string{one, other} {
						number, _ := strconv.Atoi(stm.Get(key))
						stm.Put(key, strconv.Itoa(number+1))
					}
					return nil
				})
				must(err)
			}
		}(worker)
	}
	all.Wait()
	counted, err := client.Get(context.Background(), "/go/count/", clientv3.WithPrefix())
	must(err)
	sum := 0
	for _, kv := range counted.Kvs {
		number, _ := strconv.Atoi(string(kv.Value))
		sum += number
	}
	assertSafe(sum >= 200, "an increment is lost")
	_, err = client.Delete(context.Background(), "/go/count/", clientv3.WithPrefix())
	must(err)
	return sum
}

func main() {
	endpoints := strings.Split(os.Args[1], ",")
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, DialTimeout: 10 * time.Second, RejectOldCluster: true})
	must(err)
	if len(os.Args) > 2 {
		lead(client, os.Args[2])
		return
	}
	must(client.Sync(context.Background()))
	fmt.Println("endpoints", client.Endpoints())
	health, err := healthpb.NewHealthClient(client.ActiveConnection()).Check(context.Background(), &healthpb.HealthCheckRequest{})
	must(err)
	fmt.Println("health", health.Status)
	ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
	defer cancel()
	session := func() *concurrency.Session {
		it, err := concurrency.NewSession(client, concurrency.WithTTL(10))
		must(err)
		return it
	}
	one, two := session(), session()

	// Elections: the second candidate waits until the first resigns, and observers see the leader.
	first, second := concurrency.NewElection(one, "/go/jobs"), concurrency.NewElection(two, "/go/jobs")
	_, err = first.Leader(ctx)
	fmt.Println("nobody", err)
	must(first.Campaign(ctx, "one"))
	observed := second.Observe(ctx)
	fmt.Println("observed", string((<-observed).Kvs[0].Value))
	elected := make(chan error)
	go func() { elected <- second.Campaign(ctx, "two") }()
	select {
	case err := <-elected:
		assertSafe(err != nil || first.Proclaim(ctx, "one") != nil, "two leaders")
		fmt.Println("both lead", err)
	case <-time.After(300 * time.Millisecond):
	}
	must(first.Proclaim(ctx, "still one"))
	fmt.Println("observed", string((<-observed).Kvs[0].Value))
	leader, err := second.Leader(ctx)
	must(err)
	fmt.Println("leader", string(leader.Kvs[0].Value), leader.Kvs[0].CreateRevision == first.Rev())
	before := first.Rev()
	must(first.Resign(ctx))
	must(<-elected)
	assertSafe(second.Rev() > before, "the revision did not rise")
	fmt.Println("next", second.Rev() > before, string((<-observed).Kvs[0].Value))
	fmt.Println("a late word", first.Proclaim(ctx, "one"))

	// Locks, and writes conditional on holding one.
	mine, theirs := concurrency.NewMutex(one, "/go/mutex"), concurrency.NewMutex(two, "/go/mutex")
	must(mine.Lock(ctx))
	soon, giveUp := context.WithTimeout(ctx, 300*time.Millisecond)
	lockErr := theirs.Lock(soon)
	fmt.Println("locked", lockErr)
	giveUp()
	fenced := func() bool {
		done, err := client.Txn(ctx).If(mine.IsOwner()).Then(clientv3.OpPut("/go/plan", "7")).Commit()
		must(err)
		return done.Succeeded
	}
	assertSafe(lockErr != nil || !fenced(), "two holders of a lock")
	fmt.Println("fenced", fenced())
	// Cancelled calls must not affect other calls, whether blocked or fast.
	locked := make(chan error)
	go func() { locked <- theirs.Lock(ctx) }()
	var written, failed int64
	busy, rest := context.WithCancel(ctx)
	rested := make(chan struct{})
	go func() {
		defer close(rested)
		for busy.Err() == nil {
			if _, err := client.Put(ctx, "/go/busy", ""); err != nil {
				atomic.AddInt64(&failed, 1)
			}
			atomic.AddInt64(&written, 1)
		}
	}()
	for i := 0; i < 20; i++ {
		abandon(client, 100)
	}
	rest()
	<-rested
	fmt.Println("given up", written > 0, failed)
	_, err = client.Delete(ctx, "/go/busy")
	must(err)
	// Closing a session releases everything that it holds.
	must(one.Close())
	must(<-locked)
	assertSafe(!fenced(), "a stale write was accepted")
	must(theirs.Unlock(ctx))

	// A lease with a negative ID waits and leads like any other.
	negative, positive := chosen(client, -78), chosen(client, 78)
	third, fourth := concurrency.NewElection(negative, "/go/numbers"), concurrency.NewElection(positive, "/go/numbers")
	must(third.Campaign(ctx, "negative"))
	fmt.Println("number", third.Key())
	soon, giveUp = context.WithTimeout(ctx, 300*time.Millisecond)
	fmt.Println("waits", fourth.Campaign(soon, "positive"))
	giveUp()
	must(negative.Close())
	must(fourth.Campaign(ctx, "positive"))
	must(positive.Close())

	fmt.Println("counted", count(client))
	// Retried transactions. They read the second key at the revision of the first read.
	_, err = concurrency.NewSTM(client, func(stm concurrency.STM) error {
		plan := stm.Get("/go/plan")
		_, err := client.Put(ctx, "/go/else", plan)
		must(err)
		stm.Put("/go/stm", plan+stm.Get("/go/none")+"1")
		return nil
	})
	must(err)
	found, err := client.Get(ctx, "/go/", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByKey, clientv3.SortDescend))
	must(err)
	for _, kv := range found.Kvs {
		if kv.Lease == 0 {
			fmt.Println("kept", string(kv.Key), string(kv.Value), kv.Version)
		}
	}

	// The client maps errors to sentinel values only if the server's text matches exactly.
	_, long := client.Put(ctx, "/go/long", strings.Repeat("x", 1600000))
	_, absent := client.Revoke(ctx, 1)
	_, future := client.Get(ctx, "/go/plan", clientv3.WithRev(1<<40))
	_, twice := client.Txn(ctx).Then(clientv3.OpPut("/go/a", ""), clientv3.OpPut("/go/a", "")).Commit()
	fmt.Println("values", long == rpctypes.ErrRequestTooLarge, absent == rpctypes.ErrLeaseNotFound,
		future == rpctypes.ErrFutureRev, twice == rpctypes.ErrDuplicateKey)
	must(two.Close())
	<-two.Done()
	must(client.Close())
}
