// A client-go candidate with the same output as testkit-candidate, so that both can contend for one Lease.
//
//	candidate TOKEN@HOST:PORT/NAMESPACE LEASE ID LEASE_MS [lease-only]
//
// RenewDeadline and RetryPeriod keep client-go's default ratios to the lease. On SIGTERM it stops working, and
// then releases. With lease-only it never releases: when partitioned, client-go would keep leading while it tries.
package main

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"syscall"
	"time"
	"unsafe"

	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

// Go does not expose its monotonic clock, which is needed to compare output across processes.
func say(event string) {
	const monotonic = 1
	var now syscall.Timespec
	syscall.Syscall(syscall.SYS_CLOCK_GETTIME, monotonic, uintptr(unsafe.Pointer(&now)), 0)
	fmt.Printf(`{"event":%q,"token":0,"mono_ns":%d,"acted_ns":%[2]d}`+"\n", event, now.Nano())
}

func main() {
	place, err := url.Parse("https://" + os.Args[1])
	if err != nil {
		panic(err)
	}
	millis, err := strconv.Atoi(os.Args[4])
	if err != nil {
		panic(err)
	}
	lease := time.Duration(millis) * time.Millisecond
	config := &rest.Config{Host: "https://" + place.Host, BearerToken: place.User.Username(), QPS: -1}
	config.Insecure = true
	lock := &resourcelock.LeaseLock{
		LeaseMeta:  meta.ObjectMeta{Namespace: place.Path[1:], Name: os.Args[2]},
		Client:     coordination.NewForConfigOrDie(config),
		LockConfig: resourcelock.ResourceLockConfig{Identity: os.Args[3]},
	}
	asked, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	contending, leave := context.WithCancel(context.Background())
	var acting sync.Mutex
	go func() {
		<-asked.Done()
		acting.Lock()
		leave()
	}()
	say("campaigning")
	leaderelection.RunOrDie(contending, leaderelection.LeaderElectionConfig{
		Lock: lock, ReleaseOnCancel: len(os.Args) == 5,
		LeaseDuration: lease, RenewDeadline: lease * 2 / 3, RetryPeriod: lease * 2 / 15,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(leading context.Context) {
				acting.Lock()
				defer acting.Unlock()
				say("elected")
				select {
				case <-leading.Done():
					say("lost:expired")
				case <-asked.Done():
					say("lost:resigned")
				}
			},
			OnStoppedLeading: func() {},
		},
	})
	<-asked.Done()
	say("left")
}
