"""`holdfast dev` and `holdfast chaos`, as other people's tests use them."""
