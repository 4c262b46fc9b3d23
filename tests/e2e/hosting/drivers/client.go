// Usage: client URI. Writes two documents, and prints their values.
package main

import (
	"context"
	"fmt"
	"os"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	db := must(mongo.Connect(options.Client().ApplyURI(os.Args[1]))).Database("app")
	items := db.Collection(fmt.Sprint("items", os.Getpid()))
	must(items.InsertMany(ctx, []bson.M{{"n": 1}, {"n": 2}}))
	must(db.RunCommand(ctx, bson.M{"hello": 1}).Raw())
	must(items.UpdateMany(ctx, bson.M{}, bson.M{"$inc": bson.M{"n": 20}}))
	cursor := must(items.Find(ctx, bson.M{}, options.Find().SetSort(bson.M{"n": -1}).SetBatchSize(1)))
	var found []struct{ N int }
	must(0, cursor.All(ctx, &found))
	fmt.Println(found[0].N, found[1].N)
}
