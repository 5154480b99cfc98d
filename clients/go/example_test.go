package tenure_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"tenure.example/tenure"
	"tenure.example/tenure/tenuretest"
)

func ExampleLead() {
	port := tenuretest.NewPort() // Without options, Lead uses TENURE_HTTP.
	defer port.Close()

	err := tenure.Lead(context.Background(), "migration", func(ctx context.Context, l *tenure.Leadership) error {
		for step := 1; step <= 2 && ctx.Err() == nil && l.Check() == nil; step++ {
			fmt.Println("step", step, "with token", l.Token)
		}
		return nil
	}, port.Options()...)
	fmt.Println(err)
	// Output:
	// step 1 with token 1
	// step 2 with token 1
	// <nil>
}

func ExampleClient_Once() {
	port := tenuretest.NewPort()
	defer port.Close()
	client, err := tenure.NewClient(port.Options()...)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	for range 2 {
		err := client.Once(context.Background(), "report", "2030-01-02", func(context.Context, *tenure.Leadership) error {
			fmt.Println("writing the report")
			return nil
		})
		if errors.Is(err, tenure.ErrSkipped) {
			fmt.Println("already taken")
		}
	}
	// Output:
	// writing the report
	// already taken
}

func ExampleObserve() {
	port := tenuretest.NewPort()
	defer port.Close()
	defer port.Occupy("billing")()

	for event, err := range tenure.Observe(context.Background(), "billing", port.Options()...) {
		if err != nil {
			log.Fatal(err)
		}
		if event.View == tenure.Led {
			fmt.Println(event.Leader.ID, "leads")
			break
		}
	}
	// Output: rival leads
}
