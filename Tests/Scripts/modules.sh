# For scripts that run a compiler by hand: `build` is the folder of the optimized build, which is there already, and `modules`
# are the options with which its modules are found.
build=$(swift build -c release --show-bin-path)
modules=(-I "$build/Modules")
# The C modules that ours are made of.
while read -r map; do modules+=(-Xcc "-fmodule-map-file=$map"); done < <(
  find "$build" -mindepth 2 -maxdepth 2 -name module.modulemap
  find .build/checkouts Sources -name module.modulemap -not -path '*/Benchmarks/*'
)
